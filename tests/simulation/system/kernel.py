"""Replaces the kernel and outside programs for the product's code.

Nothing is undone: each simulation has a process of its own (`search.py`).
"""

import asyncio
import contextlib
import importlib
import itertools
import os
import queue
import random
import signal
import socket
import sys
from functools import partial
from pathlib import Path
from types import SimpleNamespace

import aiohttp
from cryptography.hazmat.primitives.asymmetric import ec

import api.client.client
import cli.swarm.common.compose
import cli.swarm.deploy.lock
import daemon.swarm.addresses
import daemon.swarm.node
import worker.volumes.programs
import worker.volumes.rsync
from api.types.usage import NodeUsage
from base import diskerrors, taskhealth
from tests.simulation.system import client, leader, programs, virtual
from tests.simulation.system.host import Host
from tests.simulation.system.loop import Thread, current_process
from tests.simulation.system.network import Stream
from worker.engine.files import openat2
from worker.engine.registry.pull import Puller
from worker.engine.volumes.local import LocalDirectories
from worker.volumes import directories, filesystems, indexes
from worker.volumes.backups import Backups
from worker.volumes.local import LocalVolumes
from worker.volumes.replica import Replica

PRODUCT = ("api.", "base.", "ca.", "cli.", "daemon.", "manager.", "raft.", "worker.")


def install(world):
    virtual.install(world.network, setattr)
    _randomness(world.seed)
    _order_of_sets()
    _threads(world.loop)
    _disks()
    _network(world)
    _programs(world)
    _terminal(world)
    leader.install(world)


def _terminal(world):
    """The user has a terminal, and confirms each step, unless a case says otherwise."""
    with contextlib.suppress(ImportError):  # release 0.3.1, against which the checkers are tried
        from cli import prompt

        prompt.has_terminal = lambda: world.answer is not None
        prompt.ask = lambda question: world.questions.append(question) or world.answer()


def _replace_everywhere(original, replacement):
    """Also where a module has imported it by name."""
    for name, module in list(sys.modules.items()):
        if name.startswith(PRODUCT):
            for attribute in [key for key, value in vars(module).items() if value is original]:
                setattr(module, attribute, replacement)


def _randomness(seed):
    random.seed(seed)
    os.urandom = random._urandom = random.Random(f"kernel {seed}").randbytes
    # OpenSSL has its own source, and the names of secrets depend on the swarm's root key.
    keys = random.Random(f"keys {seed}")
    ec.generate_private_key = lambda curve: ec.derive_private_key(keys.getrandbits(250) + 1, curve)


def _order_of_sets():
    """Objects are hashed by their address, so a set of them would have another order in each replay."""
    numbers = itertools.count()

    def number(item):
        return vars(item).setdefault("_number", next(numbers))

    modules = [module for name, module in sys.modules.items() if name.startswith(PRODUCT)]
    classes = {kind for module in modules for kind in vars(module).values() if type(kind) is type}
    for kind in (asyncio.Event, *(kind for kind in classes if kind.__module__.startswith(PRODUCT))):
        if kind.__hash__ is object.__hash__ and kind.__dictoffset__:
            kind.__hash__ = number


def _threads(loop):
    def note_process(health, *args, **kwargs):
        make_health(health, *args, **kwargs)
        health.process = current_process()

    make_health, taskhealth.Health.__init__ = taskhealth.Health.__init__, note_process
    signal.signal = lambda number, handler: signal.SIG_DFL
    threading = cli.swarm.deploy.lock.threading = SimpleNamespace(
        Thread=lambda target, **options: Thread(loop, target), Event=client.Event
    )
    with contextlib.suppress(ModuleNotFoundError):  # release 0.3.1 has no failover
        failover = importlib.import_module("cli.swarm.common.failover")
        failover.threading, failover.queue = threading, SimpleNamespace(SimpleQueue=client.Queue, Empty=queue.Empty)


def _disks():
    def fsync(descriptor):
        computer, path = current_process().computer, Path(os.readlink(f"/proc/self/fd/{descriptor}"))
        if isinstance(computer, Host) and path.is_file():
            computer.disk.sync_file(path)

    os.fsync = os.fdatasync = fsync
    _replace_everywhere(openat2.sync_filesystem, lambda descriptor: current_process().computer.disk.sync_all())


def _network(world):
    def socketpair():
        return tuple(map(Stream, world.network.pair(current_process(), current_process())))

    def host_stats(directory, http_proxy, unreachable, network, findings):
        return lambda: NodeUsage(
            disk_size=100 << 30, http_proxy=http_proxy(), unreachable=unreachable(), network=network()
        )

    def interfaces():
        return daemon.swarm.addresses.Interfaces(eth0=current_process().computer.address)

    async def no_registry(*args):
        return False

    socket.gethostname = lambda: current_process().computer.name
    socket.socketpair = socketpair
    world.loop.create_unix_connection = world.loop.create_connection
    world.loop.connect_accepted_socket = lambda factory, sock: world.loop.create_connection(factory, sock=sock)
    _replace_everywhere(daemon.swarm.addresses.interface_addresses, interfaces)
    _replace_everywhere(daemon.swarm.addresses.address_towards, lambda peer: current_process().computer.address)
    daemon.swarm.node.HostStats = host_stats
    api.client.client.transport_for = partial(client.Transport, world)
    api.client.client._is_readable = lambda connection: connection.closed
    Puller.exists = no_registry
    aiohttp.ClientSession.request = lambda session, method, url, data, **options: world.receivers.post(url, data)


def _programs(world):
    async def unknown_changes(replica):
        await asyncio.sleep(0)

    async def no_mounts(local, path):
        """A simulated container has no mount namespace to compare with the host's paths."""
        return []

    def has_data(path):
        return has_real_data(str(current_process().computer.volume_path(path)))

    async def bind_directories(backups, order):
        return {name: current_process().computer.volume_path(path) for name, path in order.binds.items()}

    def on_host(path):
        return current_process().computer.volume_path(str(path))

    if hasattr(directories, "prepare_staging"):  # a restore must not replace a directory of the real machine
        prepare_staging, install = directories.prepare_staging, directories.install
        directories.prepare_staging = lambda path: prepare_staging(on_host(path).resolve())
        directories.install = lambda complete, path, now: install(complete, on_host(path), now)
    LocalVolumes.list_mounts_of = no_mounts
    Backups._resolve_binds = bind_directories
    Backups._bind_directories = bind_directories  # its name up to release 0.10.0
    with contextlib.suppress(ImportError):  # those releases do not record which paths have had files
        from worker.exec import filledpaths

        filledpaths._exists = lambda path: current_process().computer.volume_path(path).exists()
    LocalDirectories.mount = lambda storage, name, plan: None  # a volume with options is a plain directory here
    has_real_data, directories._has_data = directories._has_data, has_data
    worker.volumes.programs.require = lambda program: program
    with contextlib.suppress(ImportError):  # release 0.3.1, against which the checkers are tried, has no sandbox
        from worker.engine.runtime import bubblewrap

        bubblewrap.can_confine = programs.can_confine  # only releases up to 0.9.0 ask
    worker.volumes.programs.output = partial(programs.output, world.repository)
    worker.volumes.rsync.send, worker.volumes.rsync.receive = programs.rsync_send, programs.rsync_receive
    _replace_everywhere(indexes.Index, programs.Index)
    _replace_everywhere(filesystems.has_reflinks, lambda directory: False)
    _replace_everywhere(filesystems.available, lambda directory: float("inf"))
    with contextlib.suppress(ImportError):  # release 0.3.1 has no default backups
        from worker.volumes import headroom

        headroom.spare_bytes = lambda disk: float("inf")
    with contextlib.suppress(ImportError):  # nor does it start one helper for a whole pass
        from worker.volumes import checksumhelper

        checksumhelper.reading = checksumhelper.writing = programs.Helper
    Replica._changed_since_flush = unknown_changes
    LocalVolumes._guarded = lambda *args: contextlib.nullcontext()
    diskerrors.refuses = lambda directory, size: None
    cli.swarm.common.compose.docker_program = lambda: "docker"
    cli.swarm.common.compose.subprocess = client.compose_program(world)
    with contextlib.suppress(ImportError):  # release 0.3.1 runs git from that module
        from cli.swarm.common import git

        git.subprocess = client.compose_program(world)
    sys.stdout = sys.stderr = client.Terminal()
