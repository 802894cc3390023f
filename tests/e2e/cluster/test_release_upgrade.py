"""The last release is upgraded node by node under load, and downgraded again. Older ones are upgraded while stopped."""

import subprocess
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest

from daemon import VERSION
from lab import swarm
from lab.lab import Lab, running
from lab.paths import ROOT
from tests.e2e.client import ModernDocker, fetch
from tests.e2e.conftest import RUN
from tests.e2e.managers import MANAGERS, cli, is_settled, label, leader, mark
from tests.e2e.network_load import Load
from tests.e2e.upgrade_workloads import (
    ECHO_SERVER,
    PROXY_PROGRAMS,
    EchoConnection,
    Shell,
    echoes,
    relay_trees,
    resolves,
)
from tests.releases import RELEASES, V0_1_0, V0_3_1, Release, install, unpack
from tests.support.waiting import until

HOSTS = (*MANAGERS, "w1")
PAIR = ("m1", "w1")
SLEEP = ("busybox", "sleep", "1000")
WEB_PORT, PROXIED_PORT, IPV6_PORT = 8099, 8098, 8097


class MixedSwarm:
    """Three managers and a worker, each of which runs the old release or this checkout."""

    def __init__(self, lab: Lab, release: Release, tree: Path, program: list[str]) -> None:
        self.lab, self.release, self.tree, self.program = lab, release, tree, program

    def install_release(self, host: str) -> None:
        install(self.lab, host, self.program)

    def upgrade(self, host: str) -> None:
        self._replace(host, [], VERSION)

    def downgrade(self, host: str) -> None:
        self._replace(host, self.program, self.release.version)

    def _replace(self, host: str, program: list[str], release: str) -> None:
        self.lab.stop(host)
        self.lab.start(host, program=program)
        found = cli(self.lab, host).http("GET", "/v1.24/version").value  # later versions name a Docker release
        assert found["Version"] == release
        version = f"{release}+{found['GitCommit']}".removesuffix("+")
        via = host if host in MANAGERS else "m2"
        docker = cli(self.lab, via)
        inspect = ("node", "inspect", "--format", "{{.Description.Engine.EngineVersion}}", host)
        until(lambda: docker.run(*inspect).out.strip() == version, what=f"{host} to report {version}")
        until(lambda: is_settled(self.lab, len(HOSTS), via=via), what=f"a healthy swarm with {host}")
        value = f"{host}-{version}"
        assert label(docker, value)
        assert {mark(cli(self.lab, manager)) for manager in MANAGERS} == {value}, "all releases read the write"
        duplicate = {"Name": "web", "TaskTemplate": {"ContainerSpec": {"Image": "busybox"}}}
        refused = docker.http("POST", "/v1.24/services/create", duplicate)
        assert refused.status == 409, f"an error of the leader keeps its kind: {refused.body}"

    def followers_first(self) -> list[str]:
        """The leader changes last, so it leads members of the other release meanwhile."""
        current = until(lambda: leader(self.lab, "m1"), what="a leader")
        return sorted(HOSTS, key=lambda host: host == current)


@pytest.fixture
def mixed(tmp_path_factory: pytest.TempPathFactory) -> Iterator[MixedSwarm]:
    tree = tmp_path_factory.mktemp("release")
    program = unpack(RELEASES[0], tree)
    # A proxy's version is the hash of its files. With another one, the daemon must take the old relay's sockets over.
    (relay,) = (path for end in PROXY_PROGRAMS for path in tree.glob(f"worker/**{end}"))
    relay.write_text(relay.read_text() + "# another version\n")
    with running(f"{RUN}-old", managers=3, workers=1) as lab:
        found = MixedSwarm(lab, RELEASES[0], tree, program)
        found.install_release(HOSTS[0])  # compiles the modules for all
        with ThreadPoolExecutor(len(HOSTS)) as pool:
            list(pool.map(found.install_release, HOSTS[1:]))
        swarm.form(lab, members=HOSTS)
        yield found


def deploy(lab: Lab) -> None:
    docker = ModernDocker(lab.socket("m1"))
    create = ("service", "create", "-d")
    docker.ok("network", "create", "-d", "overlay", "net")
    docker.ok("secret", "create", "password", "-", stdin="open sesame")
    secret = ["--secret", "password"]
    docker.ok(*create, "--name", "web", "--mode", "global", "--network", "net", "-p", f"{WEB_PORT}:80", *secret,
              "busybox", "sh", "-c", "echo started; echo here >/index.html; exec httpd -f -p 80 -h /")  # fmt: skip
    docker.ok(*create, "--name", "proxied", "--label", "shoal.mesh=proxy", "-p", f"{PROXIED_PORT}:81", *ECHO_SERVER)
    for host in HOSTS:
        until(lambda host=host: cli(lab, host).ok("ps", "-q", "-f", "name=web"), what=f"{host}'s task")
    for host in HOSTS:
        url = f"http://{lab.host(host).address}:{WEB_PORT}/"
        until(lambda url=url: "here" in fetch(lab, "w1", url), what=f"{host} to respond")


def relayed_ports(lab: Lab) -> list[tuple[str, str, int]]:
    """(client host, address, port): the proxy of the routing mesh on two nodes, and that of a container's port."""
    found = [("m1", lab.host(host).address, PROXIED_PORT) for host in ("m2", "w1")]
    cli(lab).ok("run", "-d", "-p", f"{IPV6_PORT}:81", *ECHO_SERVER)
    found.append(("m1", "::1", IPV6_PORT))
    for port in found:
        until(lambda port=port: echoes(lab, *port), what=f"{port} to respond")
    return found


def task_containers(lab: Lab) -> dict[str, set[str]]:
    tasks = ("ps", "-q", "-f", "label=com.docker.swarm.task.id")
    return {host: set(cli(lab, host).ok(*tasks).split()) for host in HOSTS}


def check_services(lab: Lab) -> None:
    for host in ("m1", "w1"):
        docker = cli(lab, host)
        task = docker.ok("ps", "-q", "-f", "name=web")
        assert resolves(docker, task, "web")
        assert docker.ok("exec", task, "cat", "/run/secrets/password") == "open sesame"


def check_mixed(lab: Lab, upgraded: str) -> None:
    """`upgraded` is a manager of this release, under a leader of the old one."""
    docker = ModernDocker(lab.socket(upgraded))
    assert docker.ok("service", "logs", "--raw", "web").split() == ["started"] * len(HOSTS)
    curl = ("curl", "-sN", "--max-time", "20", "--unix-socket", str(lab.socket(upgraded)), "http://x/swarm/picture")
    missing = {'"Silent":[]', '"Whole":true'}  # the old leader reports which managers it reaches
    with subprocess.Popen(curl, stdout=subprocess.PIPE, text=True) as overview:
        while missing and (line := overview.stdout.readline()):
            missing = {path for path in missing if path not in line}
        overview.kill()
    assert not missing


def check_takeover(lab: Lab, tree: Path) -> None:
    """The proxy of the other release has handed its ports over, and has ended on m3, where no connection holds it."""
    until(lambda: relay_trees(lab, "m3") == {tree}, what=f"only a relay of {tree} on m3")


@pytest.mark.timeout(900)
def test_a_swarm_is_upgraded_and_downgraded_under_load(mixed: MixedSwarm) -> None:
    lab = mixed.lab
    deploy(lab)
    ports = relayed_ports(lab)
    tasks = task_containers(lab)
    with ExitStack() as stack:
        load = stack.enter_context(Load(lab, "w1", *((lab.host(host).address, WEB_PORT) for host in HOSTS)))
        connections = []

        def check_relays() -> None:
            """No task was replaced, connections through earlier relays are still open, and new ones are accepted."""
            assert task_containers(lab) == tasks, cli(lab).ok("service", "ps", "--no-trunc", "web", "proxied")
            connections.extend(stack.enter_context(EchoConnection(lab, *port)) for port in ports)
            assert [connection.ping() for connection in connections] == ["ping"] * len(connections)

        check_relays()
        shell = Shell(cli(lab), "old")
        first, *others = mixed.followers_first()
        mixed.upgrade(first)
        check_mixed(lab, first)
        for host in others:
            mixed.upgrade(host)
        shell.check_and_end()
        check_takeover(lab, ROOT)
        check_relays()
        check_services(lab)

        shell = Shell(cli(lab), "new")
        for host in mixed.followers_first():
            mixed.downgrade(host)
        shell.check_and_end()
        check_takeover(lab, mixed.tree)
        check_relays()
        check_services(lab)
        load.clean(at_least=100)


@pytest.fixture
def pair(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[MixedSwarm]:
    """A manager and a worker of the release that is the parameter."""
    program = unpack(request.param, tmp_path)
    with running(f"{RUN}-pair", managers=1, workers=1, registry=False) as lab:
        found = MixedSwarm(lab, request.param, tmp_path, program)
        for host in PAIR:
            found.install_release(host)
        swarm.form(lab)
        yield found


def restart(lab: Lab, *hosts: str, program: Sequence[str] = ()) -> None:
    """All are stopped before the first one starts."""
    for host in hosts:
        lab.stop(host)
    for host in hosts:
        lab.start(host, program=program)


def containers(lab: Lab) -> set[str]:
    return {container_id for host in PAIR for container_id in cli(lab, host).ok("ps", "-q").split()}


def lease_end(lab: Lab, host: str) -> float:
    return float(lab.run(host, "cat", "/run/shoal/lease").stdout)


def check_only_new_tasks_start(lab: Lab, before: set[str]) -> None:
    create = ("service", "create", "--name=later", "--mode=global", *SLEEP)
    until(lambda: not cli(lab).run(*create).code, what="the swarm to accept a change")
    until(lambda: len(containers(lab) - before) >= len(PAIR), what="a new task on each node")
    assert (before - containers(lab), len(containers(lab) - before)) == (set(), len(PAIR))


@pytest.mark.parametrize("pair", [V0_3_1, RELEASES[1]], indirect=True, ids=lambda release: release.version)
def test_a_skipped_release_is_refused_and_stops_no_task(
    pair: MixedSwarm, tmp_path_factory: pytest.TempPathFactory
) -> None:
    lab, docker = pair.lab, cli(pair.lab)
    docker.ok("service", "create", "--name=web", "--mode=global", *SLEEP)
    docker.ok(
        "service", "create", "--name=db", "--label=shoal.exclusive=true", "--constraint=node.role==worker", *SLEEP
    )
    until(lambda: len(containers(lab)) == len(PAIR) + 1, what="the tasks")
    before = containers(lab)
    restart(lab, "m1")
    until(lambda: "the release on w1 is too old" in docker.bad("service", "rm", "web").err, what="the refusal")
    granted = lease_end(lab, "w1")
    until(lambda: lease_end(lab, "w1") > granted, what="the new leader to renew the lease", interval_s=0.5)
    # A release before 0.4.0 would serve a reader as an administrator, so nothing is forwarded to it.
    assert docker.http("GET", "/swarm/rates?service=web").value["Missing"] == [
        {"Node": "w1", "Reason": "it runs an older release"}
    ]
    restart(lab, "w1", program=unpack(RELEASES[0], tmp_path_factory.mktemp("last")))
    check_only_new_tasks_start(lab, before)


@pytest.mark.parametrize("pair", RELEASES[-2:], indirect=True, ids=lambda release: release.commit)
def test_a_stopped_swarm_of_the_first_releases_is_upgraded_directly(pair: MixedSwarm) -> None:
    """The later ones have tests with more data: the next one, and test_deploy_after_upgrade.py."""
    lab = pair.lab
    cli(lab).ok("network", "create", "-d", "overlay", "net")
    cli(lab).ok("service", "create", "--name=web", "--mode=global", "--network=net", *SLEEP)
    cli(lab).ok(
        "service", "create", "--name=proxied", "--label=shoal.mesh=proxy", "-p", f"{PROXIED_PORT}:81", *ECHO_SERVER
    )
    port = ("m1", lab.host("w1").address, PROXIED_PORT)
    until(lambda: len(containers(lab)) == len(PAIR) + 1 and echoes(lab, *port), what="the tasks")
    before, shell = containers(lab), Shell(cli(lab), "old")
    with EchoConnection(lab, *port) as connection:
        assert connection.ping() == "ping"
        restart(lab, *PAIR)
        shell.check_and_end()
        check_only_new_tasks_start(lab, before)
        assert (connection.ping(), echoes(lab, *port)) == ("ping", True)
    assert resolves(cli(lab), cli(lab).ok("ps", "-q", "-f", "name=web"), "web")


@pytest.mark.parametrize("pair", [V0_1_0], indirect=True, ids=["0.1.0"])
def test_the_state_of_labels_is_migrated(pair: MixedSwarm) -> None:
    lab, docker = pair.lab, ModernDocker(pair.lab.socket("m1"))
    create = ("service", "create", "-d", "--stop-grace-period", "100ms", "--name")
    docker.ok(*create, "web", "--replicas", "3", "--label", "shoal.canary=1", "-e", "V=1", *SLEEP)
    docker.ok(*create, "db", "--label", "shoal.volumes=stay", "--mount", "src=data,dst=/d", *SLEEP)
    schedule = ("--label", "shoal.schedule=*/5 * * * * *", "--restart-condition", "none", "--replicas", "0")
    docker.ok(*create, "backup", *schedule, *SLEEP)

    def running(service: str) -> list[dict[str, Any]]:
        query = f'/v1.44/tasks?filters={{"service":["{service}"],"desired-state":["running"]}}'
        response = docker.http("GET", query)
        return (
            [problem for problem in response.value if problem["Status"]["State"] == "running"]
            if response.status == 200
            else []
        )

    def await_versions(*expected: int) -> None:
        def versions() -> list[int]:
            return sorted(int(task["Spec"]["ContainerSpec"]["Env"][0][2:]) for task in running("web"))

        until(lambda: versions() == list(expected), what=f"the versions {expected}")

    await_versions(1, 1, 1)
    docker.ok("service", "update", "-d", "--env-add", "V=2", "web")
    await_versions(1, 1, 2)
    docker.ok("service", "update", "-d", "--label-add", "team=a", "web")  # 0.1.0 loses the previous spec here
    until(lambda: all(map(running, ("db", "backup"))), what="all services")

    home, before = running("db")[0]["NodeID"], containers(lab)
    restart(lab, *PAIR)
    check_only_new_tasks_start(lab, before)

    docker.ok("service", "scale", "-d", "web=4", "db=0")
    await_versions(1, 1, 1, 2)
    docker.ok("service", "rollback", "-d", "web")
    await_versions(1, 1, 1)
    docker.ok(*create, "crowd", "--replicas", "4", "--constraint", f"node.id=={home}", *SLEEP)
    until(lambda: len(running("crowd")) == 4, what="a crowded home node")
    docker.ok("service", "scale", "-d", "db=1")
    assert until(lambda: running("db") or None, what="the database")[0]["NodeID"] == home
