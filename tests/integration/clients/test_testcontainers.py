"""testcontainers, as test suites in Python use it: wait until a service is there, talk to it, throw it away."""

import gc
import urllib.request
from collections.abc import Iterator
from pathlib import Path

import pytest
from testcontainers.core.config import testcontainers_config
from testcontainers.core.container import DockerContainer
from testcontainers.core.image import DockerImage
from testcontainers.core.network import Network
from testcontainers.core.wait_strategies import (
    ExecWaitStrategy,
    HealthcheckWaitStrategy,
    HttpWaitStrategy,
    LogMessageWaitStrategy,
    PortWaitStrategy,
)

from tests.integration.shoald import Api
from tests.support.waiting import DEADLINE_S
from worker.engine.syscalls import netns

pytestmark = [
    pytest.mark.api_version("1.44"),
    pytest.mark.root,
    # docker-py leaves the sockets of streams to the garbage collector.
    pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning", "ignore:unclosed:ResourceWarning"),
]


@pytest.fixture
def host(api: Api, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """Where published ports are found: the network namespace of the engine that DOCKER_HOST names."""
    monkeypatch.setenv("DOCKER_HOST", f"unix://{api.path}")
    monkeypatch.setattr(testcontainers_config, "ryuk_disabled", True)  # its image comes from the internet
    monkeypatch.setattr(testcontainers_config, "sleep_time", 0.1)
    yield Path(f"/proc/{api.pid}/ns/net")
    gc.collect()


def test_testcontainers_runs_a_web_server(host: Path, tmp_path: Path) -> None:
    (tmp_path / "page").write_text("from a volume\n")
    server = (
        DockerContainer("busybox")
        .with_command(["sh", "-c", "echo it begins; exec httpd -f -v -h /www"])
        .with_exposed_ports(80)
        .with_env("WORD", "hello")
        .with_volume_mapping(tmp_path, "/www", "ro")
        .with_volume_mapping("data", "/data", "rw")
        .with_copy_into_container(b"copied\n", "/copied")
        .with_tmpfs_mount("/small", "size=1m")
    )

    def use() -> None:
        with server.waiting_for(LogMessageWaitStrategy("it begins")):
            PortWaitStrategy(80).wait_until_ready(server)
            HttpWaitStrategy(80, "/page").for_status_code(200).wait_until_ready(server)
            url = f"http://{server.get_container_host_ip()}:{server.get_exposed_port(80)}/page"
            with urllib.request.urlopen(url, timeout=DEADLINE_S) as page:
                assert page.read() == b"from a volume\n"
            assert server.exec(["sh", "-c", "echo $WORD; cat /copied; touch /data/f; exit 3"]) == (
                3,
                b"hello\ncopied\n",
            )
            server.copy_from_container("/copied", tmp_path / "back")
            assert (tmp_path / "back").read_text() == "copied\n"
            assert server.get_logs()[0] == b"it begins\n"
            info = server.get_container_info()
            assert info is not None
            assert info.State is not None
            assert (info.State.Status, info.Name) == ("running", f"/{server.get_wrapped_container().name}")

    netns.call(host, use)


def test_containers_meet_in_a_network(host: Path, api: Api) -> None:
    check = {"test": ["CMD", "true"], "interval": 100_000_000}
    with Network() as network:
        server = DockerContainer("busybox", command="httpd -f -h /etc", network=network, network_aliases=["web"])
        with server.with_kwargs(healthcheck=check).waiting_for(HealthcheckWaitStrategy()):
            client = DockerContainer("busybox", command="sleep 1000", network=network)
            with client.waiting_for(ExecWaitStrategy(["wget", "-qO-", "http://web/hostname"])):
                name = client.exec("wget -qO- http://web/hostname").output.decode()
                assert server.get_container_id().startswith(name.strip())
    assert api.ok("GET", "/containers/json", all=1) == api.ok("GET", "/networks", filters={"type": ["custom"]}) == []


def test_testcontainers_builds_an_image(host: Path, api: Api, tmp_path: Path) -> None:
    # The strategy fails if the program ends between its look at the log and its look at the container.
    (tmp_path / "Dockerfile").write_text("FROM busybox\nCMD echo built; until [ -e /seen ]; do sleep 0.05; done\n")
    with (
        DockerImage(path=tmp_path, tag="own:test") as image,
        DockerContainer(str(image)).waiting_for(LogMessageWaitStrategy("built")) as box,
    ):
        box.exec("touch /seen")
        assert box.wait() == 0
    assert api("GET", "/images/own:test/json").status == 404
