"""The daemon's process, from its flags to its exit.

Order matters: the mount namespace is entered before any thread exists, a single daemon holds a data root at a time, and
the API listens only once everything behind it is restored.
"""

import asyncio
import contextlib
import faulthandler
import fcntl
import gc
import logging
import os
import signal
import sys
import threading
import time
from collections.abc import Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, NoReturn, TextIO

import uvloop

from api.errors import Conflict, Internal, InvalidArgument, ShoalError
from api.rules.specs.architectures import why_unsupported
from base import diskerrors, faultpoint, footprint, libc, logsetup, openfiles, privileges, tlsclient
from base.privileges import Capability
from base.supervise import OnFailure, TaskOwner, exit_handlers
from daemon import codesnapshot, stackdump
from daemon.config import settings as daemon_config
from daemon.systemd import ServiceManager, is_daemon_restarting, is_host_shutting_down
from daemon.userns import apply_remapping
from daemon.version import ROOT
from worker.engine.syscalls.mountns import enter_private_mount_namespace

if TYPE_CHECKING:
    from daemon.daemon import Daemon

log = logging.getLogger(__name__)
LOCK_S = 5.0
ARENAS = 2
"""The daemon has some forty threads, but the interpreter lock lets few of them allocate at a time."""
USED = frozenset(Capability) - {Capability.AUDIT_WRITE, Capability.MAC_ADMIN}
"""The daemon's own capabilities. Its service has all: containers can't get more than the service has."""


def run(words: Sequence[str]) -> int:
    """Run the daemon until SIGTERM or SIGINT; SIGHUP reloads its configuration. Returns the process's exit status."""
    try:
        config = daemon_config.load(words)
        if daemon_config.is_validate_only(words) and config.userns_remap != "default":  # its user may have to be made
            apply_remapping(config)
        if daemon_config.is_validate_only(words):
            from daemon import validation  # late: a start makes these checks as it goes

            validation.check(config)
            for warning in validation.find_warnings(config):
                print(f"WARNING: {warning}")
    except ShoalError as error:
        for line in error.message.splitlines():
            print(f"shoald: {line}", file=sys.stderr)
        return 2
    if daemon_config.is_validate_only(words):
        print("\n".join([*(f"no effect here: {setting}" for setting in config.without_effect), "configuration OK"]))
        return 0
    if reason := why_unsupported(os.uname().machine, sys.maxsize.bit_length() + 1):
        print(f"shoald: {reason}", file=sys.stderr)
        return 1
    if os.geteuid() != 0:
        print("shoald: needs to be run as root", file=sys.stderr)
        return 1
    logsetup.set_up(config.log_level, config.log_format)
    for setting in config.without_effect:
        log.info("setting without effect here: %s", setting)
    _use_proxies(config)
    manager = ServiceManager()
    os.umask(0o022)
    diskerrors.set_data_root(config.data_root)
    openfiles.raise_limit()
    libc.limit_arenas(ARENAS)
    try:
        config = apply_remapping(config)
        with _sole_owner(config):
            enter_private_mount_namespace(config.exec_root)
            privileges.keep_only_capabilities(USED, for_good=False)
            uvloop.run(_run_daemon(config, words, manager))
    except ShoalError as error:
        log.critical("the daemon failed: %s", error.message)
        return 1
    return _exit_at_once()


def _exit_at_once() -> NoReturn:
    """End the process with status 0. Python would first take all modules apart, and hold up a restart by tenths of a
    second."""
    for thread in threading.enumerate():
        if thread is not threading.current_thread() and not thread.daemon:
            thread.join()
    logging.shutdown()
    os._exit(0)


def _use_proxies(config: daemon_config.Config) -> None:
    """Settings win over the environment, where all clients of registries look."""
    for name, value in (
        ("HTTP_PROXY", config.http_proxy),
        ("HTTPS_PROXY", config.https_proxy),
        ("NO_PROXY", config.no_proxy),
    ):
        if value:
            os.environ[name] = os.environ[name.lower()] = value


@contextlib.contextmanager
def _without_collections() -> Iterator[None]:
    """For imports: their objects stay, so the garbage collector need not visit them, neither now nor later."""
    gc.disable()
    try:
        yield
    finally:
        gc.freeze()
        gc.enable()


async def _run_daemon(config: daemon_config.Config, words: Sequence[str], manager: ServiceManager) -> None:
    # Late: these imports start threads, and the namespace comes first.
    with _without_collections():
        with tlsclient.without_authorities():
            footprint.import_module("aiohttp")
        # In two steps, so that the second one reuses what the first has freed.
        footprint.import_module("worker.engine.containers.engine")
        footprint.import_module("daemon.daemon")
        from daemon.daemon import Daemon

    # The start does not wait for it: on a slow disk, reading some hundred files takes seconds.
    threading.Thread(target=codesnapshot.install, args=(ROOT,), name="code-snapshot", daemon=True).start()
    stop = asyncio.Event()
    loop = asyncio.get_running_loop()
    for number in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(number, stop.set)
    fatal: list[str] = []
    exit_handlers.extend([fatal.append, lambda _: stop.set()])
    daemon = Daemon(config, partial(daemon_config.load, words), manager.sockets)
    crash_at, failing = _crash_at(), os.environ.get(faultpoint.FAILING, "")

    def dump_stacks() -> None:
        log.warning("wrote a stack dump path=%s", stackdump.write(config.exec_root))

    loop.add_signal_handler(signal.SIGUSR1, dump_stacks)
    threads_file = stackdump.open_threads_file(config.exec_root)
    faulthandler.register(signal.SIGUSR1, threads_file, chain=True)
    watchdog = TaskOwner("systemd")
    if manager.watchdog_s:
        watchdog.supervise(partial(manager.feed_watchdog, threads_file), name="watchdog", on_failure=OnFailure.RESTART)
    try:
        loop.add_signal_handler(signal.SIGHUP, _do_nothing)  # an early SIGHUP does not end the daemon
        await daemon.start_up()
        loop.add_signal_handler(signal.SIGHUP, daemon.reload)
        faultpoint.arm(crash_at)
        faultpoint.fail_writes(failing)
        log.info("daemon ready data_root=%s", config.data_root)
        manager.notify("READY=1")
        await stop.wait()
        manager.notify("STOPPING=1")
    finally:
        try:
            await _shut_down(daemon, manager)
        finally:
            await watchdog.close()
    if fatal:
        raise Internal(fatal[0])


async def _shut_down(daemon: Daemon, manager: ServiceManager) -> None:
    daemon.host_ends = await is_host_shutting_down()
    daemon.is_restarting = not daemon.host_ends and await is_daemon_restarting()
    asking = TaskOwner("end")
    if daemon.host_ends:
        asking.supervise(manager.ask_for_time, name="extend-timeout", on_failure=OnFailure.RESTART)
    try:
        await daemon.close()
    finally:
        await asking.close()
    log.info("daemon stopped; %s", "containers were stopped too" if daemon.host_ends else "containers keep running")


def _crash_at() -> str:
    """The point of this daemon's crash, for tests: empty, or an existing point. Raises InvalidArgument."""
    text = os.environ.get(faultpoint.VARIABLE, "")
    try:
        if text:
            faultpoint.parse(text)
    except ValueError as error:
        raise InvalidArgument(str(error)) from None
    return text


def _do_nothing() -> None:
    return None


@contextlib.contextmanager
def _sole_owner(config: daemon_config.Config) -> Iterator[None]:
    """Hold the data root: a second daemon there is refused. Writes the pid file."""
    root = config.data_root.parent if config.ids.uids else config.data_root
    try:
        config.data_root.mkdir(parents=True, exist_ok=True)
        config.data_root.chmod(0o711 if config.ids.uids else 0o710)
        # The containers' root user passes, and may be an unprivileged user here; other users of the host don't.
        os.chown(root, 0, config.ids.root[1])
        root.chmod(0o710)
    except OSError as error:
        if not diskerrors.is_disk_failure(error) or not config.data_root.is_dir():
            raise Internal(f"{config.data_root}: {error}") from error
        log.error("%s: running containers are still managed, but nothing can be created", diskerrors.describe(error))
    with _failure_of("exec-root"):
        config.exec_root.mkdir(parents=True, exist_ok=True, mode=0o711)
    with contextlib.ExitStack() as stack:
        for path in sorted({root, config.data_root}):  # a single daemon at a time, whatever its `userns-remap`
            _acquire_lock(stack.enter_context(_lock_file(path / "lock")), config)
        if config.pidfile is not None:
            with _failure_of("pidfile"):
                config.pidfile.parent.mkdir(parents=True, exist_ok=True)
                config.pidfile.write_text(f"{os.getpid()}\n")
        try:
            yield
        finally:
            if config.pidfile is not None:
                config.pidfile.unlink(missing_ok=True)


@contextlib.contextmanager
def _failure_of(setting: str) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        raise Internal(f"{setting}: {error}") from error


def _lock_file(path: Path) -> TextIO:
    try:
        lock = open(path, "a")  # noqa: SIM115 - the caller closes the file
        os.fchmod(lock.fileno(), 0o600)  # whoever can open the file can hold the lock
        return lock
    except OSError as error:
        if not diskerrors.is_disk_failure(error) or not path.exists():
            raise Internal(f"{path}: {error}") from error
        return open(path)  # a read-only disk: the lock needs no writing


def _acquire_lock(lock: TextIO, config: daemon_config.Config) -> None:
    """A killed daemon holds its lock until the last of its threads has come back from the disk."""
    deadline = time.monotonic() + LOCK_S
    while True:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            if time.monotonic() > deadline:
                raise Conflict(f"another daemon uses the data root {config.data_root}") from None
            time.sleep(0.05)
        else:
            return
