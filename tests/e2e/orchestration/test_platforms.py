"""The commands and API calls with which Dokploy, CapRover and Coolify install, deploy, update, back up and prune, on
three nodes. busybox stands in for their images; the programs themselves do not run here."""

import json
import shlex
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from lab import swarm
from lab.lab import Lab, running
from lab.paths import NEWER, newer
from tests.e2e.conftest import RUN
from tests.integration.shoald import Api
from tests.support.image_api import tar
from tests.support.waiting import DEADLINE_S, until

HOSTS = ("m1", "w1", "w2")
FAST = {"Monitor": 500_000_000, "Parallelism": 1, "Order": "start-first", "FailureAction": "rollback"}


@pytest.fixture(scope="module")
def lab() -> Iterator[Lab]:
    with running(f"{RUN}-paas", managers=1, workers=2, registry=False) as made:
        swarm.form(made)
        yield made


class Shell:
    """On the manager, with today's docker CLI, in the test's directory."""

    def __init__(self, lab: Lab, directory: Path) -> None:
        plugins = {"cliPluginsExtraDirs": [str(NEWER / "usr/libexec/docker/cli-plugins")]}
        (directory / "config.json").write_text(json.dumps(plugins))
        self._lab, self.directory = lab, directory

    def __call__(self, script: str) -> str:
        where = shlex.quote(str(self.directory))
        prologue = (
            f"cd {where}; unset DOCKER_API_VERSION; export DOCKER_CONFIG={where} PATH={newer('docker').parent}:$PATH"
        )
        done = self._lab.run("m1", "bash", "-eo", "pipefail", "-c", f"{prologue}\n{script}", timeout_s=DEADLINE_S)
        assert done.returncode == 0, f"{script}\n{done.stdout}{done.stderr}"
        return done.stdout


@pytest.fixture
def sh(lab: Lab, tmp_path: Path) -> Shell:
    return Shell(lab, tmp_path)


def dockerfile(page: str) -> str:
    return f"""FROM busybox AS build
RUN --mount=type=cache,target=/cache mkdir /out && echo {page} >/out/index.html && chown -R 7 /out
FROM busybox
COPY --from=build /out /www
STOPSIGNAL KILL
CMD ["httpd", "-f", "-h", "/www"]
"""


def serves(lab: Lab, name: str, page: str) -> None:
    """Wait until the service's update is over, and it has one task with this page on each node."""

    def pages() -> list[str]:
        found = [(host, task) for host in HOSTS for task in lab.docker(host, "ps", "-qf", f"name={name}\\.").split()]
        return [lab.run(host, "docker", "exec", task, "cat", "/www/index.html").stdout for host, task in found]

    until(lambda: pages() == [f"{page}\n"] * 3, what=f"{page} on all nodes", interval_s=0.5)


def update(api: Api, name: str, image: str) -> None:
    """As both platforms do: inspect, change, and send it all back."""
    found = api.ok("GET", f"/services/{name}")
    template = found["Spec"]["TaskTemplate"]
    template["ContainerSpec"]["Image"], template["ForceUpdate"] = image, template["ForceUpdate"] + 1
    api.ok("POST", f"/services/{name}/update", found["Spec"], version=found["Version"]["Index"])


def test_the_platform_dokploy_works(lab: Lab, sh: Shell) -> None:
    api = Api(lab.socket("m1"), version="")  # dockerode names no version
    sh("""
docker network create --driver overlay --attachable panel
echo password | docker secret create db-password -
docker service create -q --name panel-db --constraint node.role==manager --network panel --update-monitor 100ms \
    --secret source=db-password,target=/run/secrets/password --mount type=volume,source=panel-db,target=/data \
    busybox sh -c 'cp /run/secrets/password /data/table; exec httpd -f'
docker service create -q --name panel --network panel --constraint node.role==manager --update-monitor 100ms \
    --publish published=3000,target=80,mode=host --update-order stop-first busybox httpd -f -h /etc
docker run -d --name panel-proxy --restart always --network panel -p 80:80 busybox httpd -f -h /etc
curl -fsS --retry 9 --retry-all-errors 127.0.0.1:3000/hostname 127.0.0.1/hostname
""")
    (sh.directory / "Dockerfile").write_text(dockerfile("one"))
    sh("docker build -q --build-arg BUILDKIT_INLINE_CACHE=1 -t shop:latest .")
    check = {"Test": ["CMD", "wget", "-qO-", "127.0.0.1"], "Interval": 200_000_000}
    template = {"ContainerSpec": {"Image": "shop:latest", "HealthCheck": check}, "Networks": [{"Target": "panel"}]}
    spec = {"Name": "shop", "TaskTemplate": template, "Mode": {"Global": {}}, "UpdateConfig": FAST}
    api.ok("POST", "/services/create", spec | {"EndpointSpec": {"Mode": "dnsrr"}})
    serves(lab, "shop", "one")
    (sh.directory / "Dockerfile").write_text(dockerfile("two"))
    sh("docker build -q -t shop:latest .")
    update(api, "shop", "shop:latest")
    serves(lab, "shop", "two")
    assert sh("docker exec panel-proxy wget -qO- shop") == "two\n"

    database = "$(docker ps -q --filter status=running --filter label=com.docker.swarm.service.name=panel-db)"
    assert sh(f"docker exec -i {database} sh -c 'cat /data/table | gzip' </dev/null | gunzip") == "password\n"
    archive = "docker run --rm -v panel-db:/from:ro busybox tar c -C /from ."
    assert (
        sh(f"{archive} | docker run --rm -i -v restored:/to busybox sh -c 'tar x -C /to; cat /to/table'")
        == "password\n"
    )

    assert "panel-db" in sh("docker system df -v")
    sh("docker image prune -af; docker volume prune -af; docker builder prune -af; docker system prune -af")
    assert sh(f"docker exec {database} cat /data/table") == "password\n"
    sh("docker service rollback -d shop")
    serves(lab, "shop", "one")
    sh("docker service rm shop panel panel-db; docker rm -f panel-proxy")


def test_the_platform_caprover_works(lab: Lab) -> None:
    api = Api(lab.socket("m1"), version="1.44")
    assert int(api.ok("GET", "/version")["Version"].partition(".")[0]) >= 25
    api.ok("POST", "/networks/create", {"Name": "captain", "Driver": "overlay", "CheckDuplicate": True})

    def build(number: int) -> str:
        image = f"img-captain-blog:{number}"
        context = tar(Dockerfile=dockerfile(f"v{number}").encode())
        assert b"error" not in api("POST", "/build", context, t=image, version="2").body
        return image

    mount = {"Type": "volume", "Source": "captain--blog", "Target": "/data", "Consistency": "default"}
    template: dict[str, Any] = {"ContainerSpec": {"Image": build(1), "Mounts": [mount]}}
    template["LogDriver"] = {"Name": "json-file", "Options": {"max-size": "512m"}}
    spec = {"name": "srv-captain--blog", "TaskTemplate": template, "Networks": [{"Target": "captain"}]}
    api.ok("POST", "/services/create", spec | {"Mode": {"Replicated": {"Replicas": 3}}, "UpdateConfig": FAST})
    serves(lab, "srv-captain--blog", "v1")
    assert api.output("stat", "-c", "%u", "/www/index.html", Image="img-captain-blog:1") == "7\n"

    update(api, "srv-captain--blog", build(2))

    def updated() -> bool:
        api.ok("POST", "/containers/prune")  # it does so shortly after each update
        return api.ok("GET", "/services/srv-captain--blog").get("UpdateStatus", {}).get("State") not in (
            None,
            "updating",
        )

    until(updated, what="the update", interval_s=0.02)
    assert api.ok("GET", "/services/srv-captain--blog")["UpdateStatus"]["State"] == "completed"
    serves(lab, "srv-captain--blog", "v2")
    assert api("GET", "/services/srv-captain--blog/logs", stdout=1, stderr=1, tail=500, timestamps=1).status == 200

    proxy = api.run("", "sh", "-c", "trap 'echo reloaded; exit' HUP; touch /up; while :; do sleep 0.1; done")
    until(lambda: api.exec(proxy, "ls", "/up")[0] == 0, what="the proxy")
    api.ok("POST", f"/containers/{proxy}/kill", signal="HUP")
    assert api.ok("POST", f"/containers/{proxy}/wait")["StatusCode"] == 0
    api.ok("DELETE", "/services/srv-captain--blog")


def test_the_platform_coolify_works(sh: Shell) -> None:
    """It runs apps with Compose on single hosts."""
    assert int(sh("docker version --format '{{.Server.Version}}'").partition(".")[0]) >= 24
    assert "Swarm: active" in sh("docker info 2>/dev/null")
    service = {"image": "site:new", "networks": ["coolify"], "restart": "unless-stopped", "labels": ["managed=true"]}
    service["healthcheck"] = {"test": "wget -qO- 127.0.0.1", "interval": "200ms"}  # type: ignore[assignment]
    sh("docker network create --attachable coolify")
    for page in ("one", "two"):
        project = {"services": {f"site-{page}": service}, "networks": {"coolify": {"external": True}}}
        (sh.directory / "compose.yaml").write_text(json.dumps(project))
        (sh.directory / "Dockerfile").write_text(dockerfile(page))
        sh("docker build -q --network host -t site:new . && docker compose -p site up -d --wait")
        assert sh(f"docker run --rm --network coolify busybox wget -qO- site-{page}") == f"{page}\n"
    sh("docker stop site-site-one-1 && docker container prune -f --filter label=managed=true && docker image prune -f")
    assert sh("docker ps -a --filter label=managed=true --format '{{.Names}}'") == "site-site-two-1\n"
    sh("docker compose -p site down")
