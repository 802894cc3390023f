"""A replicated service of the last release keeps its members through an upgrade, and through a downgrade."""

from pathlib import Path

from lab import swarm
from lab.lab import running
from tests.e2e.client import ModernDocker
from tests.e2e.conftest import RUN
from tests.releases import RELEASES, install, unpack
from tests.support.waiting import until

HOSTS = ("m1", "w1")
OPTIONS = ("--label=shoal.volumes=replicated", "--mount=type=volume,source=data,target=/data", "--stop-grace-period=1s")


def test_members_keep_their_tasks_names_and_volumes_beside_the_last_release(tmp_path: Path) -> None:
    program = unpack(RELEASES[0], tmp_path)
    with running(f"{RUN}-mem", managers=1, workers=1) as lab:
        for host in HOSTS:
            install(lab, host, program)
        swarm.form(lab, members=HOSTS)
        nodes = {host: ModernDocker(lab.socket(host)) for host in HOSTS}
        docker = nodes["m1"]

        def list_members() -> dict[str, tuple[str, str]]:
            """Returns the host and the container by host name."""
            found = [(host, container) for host in HOSTS for container in nodes[host].ok("ps", "-q").split()]
            return {nodes[host].run("exec", one, "hostname").out.strip(): (host, one) for host, one in found}

        def wait_for(*names: str) -> dict[str, tuple[str, str]]:
            until(lambda: set(list_members()) == set(names), what=f"the members {names}")
            return list_members()

        def restart_leader(release: list[str]) -> None:
            lab.stop("m1")
            lab.start("m1", program=release)
            until(lambda: docker.run("node", "ls").out.count("Ready") == len(HOSTS), what="all nodes")
            docker.ok("service", "scale", "db=2")  # it watches the tasks for some seconds

        docker.ok("service", "create", "--quiet", "--name=db", "--replicas=2", *OPTIONS, "busybox", "sleep", "1000")
        before = wait_for("db-1", "db-2")
        for release in ([], program, []):
            restart_leader(release)
            assert list_members() == before

        # The worker still has the last release.
        docker.ok("node", "update", "--availability=drain", before["db-1"][0])
        host, container = wait_for("db-2")["db-2"]
        docker.ok("service", "scale", "db=1")
        nodes[host].ok("exec", container, "sh", "-c", "echo later >/data/rows")
        docker.ok("node", "update", "--availability=active", before["db-1"][0])
        docker.ok("service", "rm", "db")
        docker.ok("service", "create", "--detach", "--name=store", *OPTIONS, "busybox", "sleep", "1000")
        host, container = wait_for("store-2")["store-2"]
        assert nodes[host].ok("exec", container, "cat", "/data/rows").strip() == "later"
        docker.ok("service", "scale", "--detach", "store=2")
        assert wait_for("store-1", "store-2")["store-1"][0] == before["db-1"][0]
