"""The tools of most swarms, in stacks as their projects document them (stacks/tools), on a swarm of five.

Their programs are stand-ins that use the engine as the real ones do: its socket, its volumes, `tasks.` names.
"""

import json
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from lab.engines import MIRROR
from lab.lab import Lab
from lab.paths import ROOT
from tests.e2e.client import ModernDocker, fetch
from tests.support.public_stacks import is_settled
from tests.support.swarm_cli import HOSTS
from tests.support.waiting import until

STACKS = Path(__file__).parents[1] / "stacks/tools"
NAMES = sorted(path.stem for path in STACKS.glob("*.yaml"))


@pytest.fixture(scope="module")
def images() -> set[str]:
    """Registries that have them."""
    return set()


@pytest.fixture
def tools(swarm_lab: Lab, images: set[str]) -> Iterator[ModernDocker]:
    if not images:
        done = swarm_lab.run(
            "m1", "env", f"PYTHONPATH={ROOT}", sys.executable, "-m", "tests.e2e.fake_images", MIRROR, timeout_s=120
        )
        assert done.returncode == 0, done.stderr
        images.add(MIRROR)
    client = ModernDocker(swarm_lab.socket("m1"))
    for name in NAMES:
        client.ok("stack", "deploy", "--detach", "-c", str(STACKS / f"{name}.yaml"), name)
    yield client
    client.ok("stack", "rm", *NAMES)


def fetch_json(lab: Lab, url: str) -> Any:
    """The JSON of a response, once there is one: a program listens a moment after its task has begun."""

    def look() -> Any:
        text = fetch(lab, "w1", url)
        return json.loads(text) if text.startswith(("{", "[")) else None

    return until(look, what=f"an answer of {url}", interval_s=0.5)


def test_common_swarm_tools_work(tools: ModernDocker, swarm_lab: Lab) -> None:
    def all_settled() -> bool:
        return all(is_settled(tools, name) for name in NAMES if name != "cronjob")

    try:
        until(all_settled, what="all stacks to run", interval_s=1)
    except Exception as error:
        raise AssertionError("\n".join(tools.run("stack", "ps", "--no-trunc", name).out for name in NAMES)) from error

    # Traefik forwards by the labels of services, to the addresses of their tasks.
    ask = "import urllib.request as u; r = u.Request('http://127.0.0.1/', headers={'Host': 'whoami.example.org'}); "
    ask += "print(u.build_opener(u.ProxyHandler({})).open(r, timeout=5).read().decode())"

    def forwarded() -> bool:
        return "Hostname:" in swarm_lab.run("w2", sys.executable, "-I", "-c", ask).stdout

    until(forwarded, what="Traefik to forward a request", interval_s=0.5)

    # Portainer finds the agent of each node, and these their engine's volumes.
    def agents() -> list[Any]:
        return list(fetch_json(swarm_lab, "http://127.0.0.1:9000/"))

    until(lambda: sorted(agent["node"] for agent in agents()) == sorted(HOSTS), what="Portainer's agents")
    found = agents()
    assert {response["agents"] for response in found} == {len(HOSTS)}
    assert any("portainer_portainer_data" in response["volumes"] for response in found)

    # Swarmpit hears of each node, by its agents and from the manager.
    everybody = {"nodes": sorted(HOSTS), "told": sorted(HOSTS)}
    until(lambda: fetch_json(swarm_lab, "http://127.0.0.1:888/api") == everybody, what="Swarmpit to hear of all")

    # Prometheus, behind Caddy, finds all exporters, and these the host and the engine's containers.
    scraped = fetch_json(swarm_lab, "http://127.0.0.1:9090/")
    assert scraped["cadvisor"] == [{"cadvisor": 1, "rootfs": True, "volumes": True}] * len(HOSTS)
    assert sorted(response["node"] for response in scraped["node-exporter"]) == sorted(HOSTS)
    assert len({response["id"] for response in scraped["node-exporter"]}) == len(HOSTS)

    # swarm-cronjob starts a job again and again.
    until(lambda: tools.ok("service", "logs", "--raw", "cronjob_date").count("\n") > 0, what="two runs")

    # Shepherd names the present image of a tag, after a new one was pushed.
    script = f"from lab.image import build, push; push('{MIRROR}', 'library/site', build('second'), 'stable')"
    before = image(tools)
    assert swarm_lab.run("m1", "env", f"PYTHONPATH={ROOT}", sys.executable, "-c", script).returncode == 0
    until(lambda: image(tools) != before, what="Shepherd to update the service")


def image(client: ModernDocker) -> str:
    return client.ok("service", "inspect", "--format", "{{.Spec.TaskTemplate.ContainerSpec.Image}}", "shepherd_site")
