"""A swarm, its user, and the services outside it. Everything that the user does is written to the transcript."""

import asyncio
import json
import logging
import random
import shlex
from dataclasses import dataclass, field

from api.errors import ShoalError
from api.types.cluster import SwarmInit, SwarmJoin
from api.types.swarm import RaftConfig, SwarmSpec
from cli.main import main as shoal_main
from tests.simulation.system import dockercli
from tests.simulation.system.client import Command, register_build
from tests.simulation.system.host import Host
from tests.simulation.system.loop import Computer, Process, SystemLoop
from tests.simulation.system.network import Network
from tests.simulation.system.observer import Observer
from tests.simulation.system.programs import Repository
from tests.simulation.system.project import Project
from tests.simulation.system.receivers import Receivers

MANAGERS = ("m1", "m2", "m3")
QUIET_S = 12.0
"""Longer than a restart's delay, and than an update's pause between two tasks."""
QUIET_WAIT_S = 60.0
RAFT = RaftConfig(heartbeat_tick=3, election_tick=6)
"""An election takes 2 s instead of 1 s. An idle swarm then costs half the CPU time."""


@dataclass
class Entry:
    """A line of the transcript."""

    time_s: float
    line: str
    """A shell command, or a comment."""
    project: Project | None = None
    status: int | None = None
    printed: list = field(default_factory=list)
    running: tuple = ()
    """Before it: the service, build and setting of each container that is no job."""
    databases: dict = field(default_factory=dict)
    """Before it: the host of each database."""

    @property
    def output(self):
        return "".join(self.printed)


class World:
    def __init__(self, seed, directory):
        self.seed, self.directory = seed, directory
        self.project_directory = directory / "project"
        self.loop = SystemLoop()
        self.network = Network(self.loop, random.Random(f"network {seed}"))
        self.laptop = Computer("laptop", "192.0.2.200")
        self.laptop.latency_s = 0.05
        self.user = Process(self.laptop)
        self.hosts = {}
        self.repository, self.receivers = Repository(), Receivers()
        self.project = Project()
        self.images = {}
        """The service of the Compose file that each image was built for, by the image's ID."""
        self.site_hangs = self.site_crashes = False
        self.has_visitors_without_tasks = False
        """Clients also send requests to a route while no task serves it."""
        self.failing_routes = {}
        """By the name of a route of the site: the share of its requests that get a 500, or `HANGS`."""
        self.crashing_slots = {}
        """By service: the slots whose program crashes."""
        self.is_being_restored = False
        """All hosts were lost, and the new swarm is not the site yet."""
        self.is_site_removed = False
        self.takeovers = []
        self.answer = lambda: True
        """Called for each question of a command. None: there is no terminal."""
        self.questions = []
        self.error_of_leader = ""
        self.glitch = lambda container, status: status
        """Gets each response to a check of a first page, and returns its status."""
        """With it, the leader's check of a deployment fails at its start."""
        """The runs of the leader's program, each with its order and its command."""
        self.accident_of_leader = None
        """As `Command.accident`, for that program."""
        self.change_times_ns = {}
        """By inode."""
        self.transcript = []
        self.observer = Observer(self)
        self._commands_running = 0

    @property
    def now_s(self):
        return self.loop.time()

    def note(self, line):
        services = [container for container in self.containers() if container.role != "job"]
        running = sorted((found.service, found.env["BUILD"], found.env.get("SETTING", "")) for found in services)
        databases = {found.service: found.host.name for found in services if found.role == "db"}
        self.transcript.append(Entry(self.now_s, line, running=tuple(running), databases=databases))
        logging.getLogger(__name__).info("%s", line)
        return self.transcript[-1]

    # --- hosts ------------------------------------------------------------------------------------------------------

    def workers(self):
        return [name for name in self.hosts if name not in MANAGERS]

    async def form_swarm(self, workers):
        first = await self._new_host(MANAGERS[0])
        await first.daemon.spawn(first.swarm.init(SwarmInit(spec=SwarmSpec(raft=RAFT))))
        self.note(f"script/lab up --managers {len(MANAGERS)} --workers {workers}")
        for name in (*MANAGERS[1:], *(f"w{number + 1}" for number in range(workers))):
            await self.add_host(name)

    async def _new_host(self, name):
        number = len(self.network.nodes) + 1
        directory = self.directory / f"host{number}"
        host = self.hosts[name] = Host(name, f"192.0.2.{number}", directory, self)
        await host.start_daemon()
        return host

    async def add_host(self, name):
        await self.join(await self._new_host(name))

    async def join(self, host):
        manager = self.working_managers()[0]
        tokens = manager.swarm.manager().store.view().cluster().join_tokens
        request = SwarmJoin(
            remote_addrs=[manager.address], join_token=tokens.manager if host.name in MANAGERS else tokens.worker
        )
        await host.daemon.spawn(host.swarm.join(request))

    def working_managers(self):
        managers = (self.hosts[name] for name in MANAGERS if name in self.hosts)
        return [host for host in managers if host.daemon_runs and not host.cut_off]

    def leader(self):
        for host in self.working_managers():
            try:
                if host.swarm.manager().raft.status().is_leader:
                    return host
            except ShoalError:
                continue
        return None

    def containers(self, service=None):
        """The running ones, on all hosts."""
        running = (container for host in self.hosts.values() for container in host.containers.running())
        return [container for container in running if service in (None, container.service)]

    def kill(self, container):
        self.note(f"# the container of {container.service}.{container.slot} is killed")
        container.host.containers.end(container, 137)

    async def sleep(self, seconds):
        self.note(f"sleep {seconds:g}")
        await asyncio.sleep(seconds)

    async def until_quiet(self):
        """Waits until no service's container has started or ended for a while. Returns False if that does not come."""
        began_s = self.now_s
        while self.now_s - max(self.observer.changed_s, self.observer.commanded_s) < QUIET_S:
            if self.now_s - began_s > QUIET_WAIT_S:
                break
            await asyncio.sleep(1)
        if self.now_s > began_s:
            self.note(f"sleep {self.now_s - began_s:.0f}")
        return self.now_s - began_s <= QUIET_WAIT_S

    # --- commands ---------------------------------------------------------------------------------------------------

    def default_manager(self):
        return (self.working_managers() or [self.hosts[MANAGERS[0]]])[0]

    async def shoal(self, *words, host=None, accident=None, context=""):
        """`context`: a docker context for that host, in place of its address."""
        self.project.write(self.project_directory)
        command = Command(host or self.default_manager(), self.project, accident)
        target = f"--context={context}" if context else f"--host=tcp://{command.host.address}:2375"
        return await self._run(command, ["shoal", *words], lambda: _exit_status(shoal_main, [target, *words]))

    async def shoal_without_terminal(self, *words):
        answer, self.answer = self.answer, None
        try:
            return await self.shoal(*words)
        finally:
            self.answer = answer

    async def docker(self, *words, host=None, stdin=""):
        command = Command(host or self.default_manager())
        return await self._run(command, ["docker", *words], lambda: dockercli.main(list(words), stdin), stdin)

    async def build(self, host, service, name):
        arguments = " ".join(f"--build-arg {key}={value}" for key, value in service.build_arguments().items())
        self.note(f"script/lab exec {host.name} -- docker build --tag {name} {arguments} .").project = self.project
        self.images[await host.daemon.spawn(register_build(host, service, [name]))] = service

    async def _run(self, command, words, main, stdin=""):
        piped = f"printf %s {shlex.quote(stdin)} | " if stdin else ""
        entry = self.note(f"{piped}script/lab exec {command.host.name} -- {shlex.join(words)}")
        entry.project, entry.printed = command.project, command.printed
        await command.run(self.laptop, main)
        entry.status = command.status
        self.observer.commanded_s = self.now_s
        logging.getLogger(__name__).info("exit status %s\n%s", command.status, command.output)
        return command

    async def inspect(self, path, **query):
        """What the API says, for a user who asks what is deployed. None without a response."""
        found = []

        def read():
            with dockercli.connect() as client:
                found.append(json.loads(client.request("GET", path, **query)))

        try:
            await Command(self.default_manager()).run(self.laptop, read)
        except ShoalError:
            return None
        return found[0]


def _exit_status(main, words):
    try:
        return main(words)
    except SystemExit as error:
        raise AssertionError(f"the workload has used a wrong command line: {words}") from error
