"""How much of a registry's limit `shoal deploy` spends, and what it does at the limit."""

import io
import json
import tarfile

import pytest
from aiohttp import web

from tests.integration.swarm.test_deploy import api, project
from tests.support.registry_thread import serving_for
from tests.unit.images.archives import TestImage
from worker.engine.images.platforms import HOST

__all__ = ["api", "project"]
pytestmark = pytest.mark.root


@pytest.fixture
def registry(api):
    with serving_for(api.pid) as server:
        yield server


def image_with_volume(api, label):
    """The built-in busybox with a `VOLUME`."""
    with tarfile.open(fileobj=io.BytesIO(api("GET", "/images/busybox/get").body)) as archive:
        (entry,) = json.load(archive.extractfile("manifest.json"))
        layers = [archive.extractfile(path).read() for path in entry["Layers"]]
    config = {"Volumes": {"/data": {}}, "Labels": {"test": label}}
    return TestImage(layers, {"architecture": HOST.architecture, "config": config})


def write_compose(project, images):
    service = {"init": True, "command": "sleep 1d", "deploy": {"update_config": {"monitor": "300ms"}}}
    services = {f"app{number}": {**service, "image": image} for number, image in enumerate(images)}
    project.write({"compose.yaml": json.dumps({"services": services})})


def test_a_deployment_costs_one_pull_and_an_unchanged_one_none(api, project, registry):
    registry.add_index("app", "1", image_with_volume(api, "first"))
    write_compose(project, [f"{registry.host}/app:1"] * 2)
    project.deploy("s")
    assert registry.pulls == 2, "dockerd fetches the index and the manifest"
    project.deploy("s")
    project.deploy("s", "--pull")
    assert registry.pulls == 2


def test_each_image_is_looked_up_once(api, project, registry):
    for name in ("one", "two"):
        registry.add_index(name, "1", image_with_volume(api, name))
    write_compose(project, [f"{registry.host}/one:1", f"{registry.host}/two:1"] * 3)
    assert project.deploy("many", "--dry-run").count("keep /data") == 6
    assert registry.pulls == 4
    assert sum(request.startswith("HEAD") for request in registry.requests) == 4


def test_at_the_limit_no_service_starts_with_unknown_volumes(api, project, registry):
    registry.add_index("app", "1", image_with_volume(api, "limited"))
    registry.pulls_max = 0
    write_compose(project, [f"{registry.host}/app:1"] * 2)
    output = project.deploy("limited", status=1)
    assert "cannot read the VOLUME paths of its image" in output
    assert "--with-registry-auth" in output
    assert api.ok("GET", "/services") == []
    assert sum(request.startswith("GET") for request in registry.requests) == 1
    assert "(accepted with --allow-empty-volumes)" in project.deploy("limited", "--dry-run", "--allow-empty-volumes")
    registry.pulls_max = None
    assert "keep /data" in project.deploy("limited")


def test_at_the_limit_a_service_without_a_digest_keeps_its_image(api, project, registry):
    name = f"{registry.host}/app:1"
    write_compose(project, [name])
    file = str(project.directory / "compose.yaml")
    project.docker("stack", "deploy", "--detach", "--resolve-image=never", "-c", file, "unpinned")
    registry.pulls_max = 0
    registry.add_index("app", "1", image_with_volume(api, "unpinned"))
    output = project.deploy("unpinned", "--dry-run")
    assert f"cannot look up {name}" in output
    assert "@sha256:" not in output
    registry.pulls_max = None
    assert "cannot look up" not in project.deploy("unpinned", "--dry-run")


def test_images_that_a_limit_on_bursts_refused_are_looked_up_again(api, project, registry):
    def limit_first_get(request, seen):
        is_first = "/manifests/" in request.path and request.method == "GET" and seen == 1
        return web.Response(status=429, headers={"Retry-After": "60"}) if is_first else None

    for name in ("one", "two"):
        registry.add_index(name, "1", image_with_volume(api, f"burst-{name}"))
    registry.fault = limit_first_get
    write_compose(project, [f"{registry.host}/one:1", f"{registry.host}/two:1"])
    assert project.deploy("burst", "--dry-run").count("keep /data") == 2


def test_the_last_lines_say_that_the_registry_has_another_latest(api, project, registry):
    for tag in ("latest", "1"):
        registry.add_index("moving", tag, image_with_volume(api, "first"))
    write_compose(project, [f"{registry.host}/moving", f"{registry.host}/moving:1"])
    assert "--pull" not in project.deploy("tags") + project.deploy("tags")
    pinned = api.ok("GET", "/services/tags_app0")["Spec"]
    for tag in ("latest", "1"):
        registry.add_index("moving", tag, image_with_volume(api, "second"))
    assert project.shoald("deploy", "tags").stdout.decode().splitlines()[-2:] == [
        f"tags_app0: the registry has another image for {registry.host}/moving. To get it, deploy with --pull",
        "tags is deployed",
    ]
    assert api.ok("GET", "/services/tags_app0")["Spec"] == pinned
    assert "another image" not in project.deploy("tags", "--pull") + project.deploy("tags")
