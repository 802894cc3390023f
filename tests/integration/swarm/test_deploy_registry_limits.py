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


def image_with_volume(api, label, volumes=("/data",)):
    """The built-in busybox with a `VOLUME`."""
    with tarfile.open(fileobj=io.BytesIO(api("GET", "/images/busybox/get").body)) as archive:
        (entry,) = json.load(archive.extractfile("manifest.json"))
        layers = [archive.extractfile(path).read() for path in entry["Layers"]]
    config = {"Volumes": {path: {} for path in volumes}, "Labels": {"test": label}}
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


def test_a_service_with_data_keeps_its_image_and_the_last_lines_name_the_newer_one(api, project, registry):
    for tag in ("latest", "1"):
        registry.add_index("moving", tag, image_with_volume(api, "first"))
    write_compose(project, [f"{registry.host}/moving", f"{registry.host}/moving:1"])
    assert "--pull" not in project.deploy("tags") + project.deploy("tags")
    pinned = api.ok("GET", "/services/tags_app0")["Spec"]
    for tag in ("latest", "1"):
        registry.add_index("moving", tag, image_with_volume(api, "second"))
    assert project.shoald("deploy", "tags").stdout.decode().splitlines()[-3:] == [
        f"tags_app0: the registry has another image for {registry.host}/moving. To get it, deploy with --pull",
        f"tags_app1: the registry has another image for {registry.host}/moving:1. To get it, deploy with --pull",
        "tags is deployed",
    ]
    assert api.ok("GET", "/services/tags_app0")["Spec"] == pinned
    assert "another image" not in project.deploy("tags", "--pull") + project.deploy("tags")


def image_of(api, service):
    return api.ok("GET", f"/services/{service}")["Spec"]["TaskTemplate"]["ContainerSpec"]["Image"]


def test_a_service_without_data_gets_a_pushed_tag_unless_the_registry_fails(api, project, registry):
    def push(label):
        registry.add_index("web", "main", image_with_volume(api, label, volumes=()))

    push("first")
    write_compose(project, [f"{registry.host}/web:main"])
    project.deploy("pushed")
    first = image_of(api, "pushed_app0")
    assert "update service" not in project.deploy("pushed")

    push("second")
    registry.pulls_max = 0
    assert "the registry has another image" in project.deploy("pushed"), "its image cannot be pulled"
    registry.pulls_max, registry.fault = None, lambda *_: web.Response(status=403)
    assert "could not check" in project.deploy("pushed")
    assert image_of(api, "pushed_app0") == first

    registry.fault = None
    output = project.deploy("pushed")
    assert f"image: {registry.host}/web:main@" in output
    assert "--pull" not in output
    assert image_of(api, "pushed_app0") != first


def test_a_service_with_image_and_build_gets_the_published_image(api, project, registry):
    def write(name, **keys):
        service = {"image": f"{registry.host}/{name}:1", "build": ".", "init": True, "command": "sleep 1d"}
        service["deploy"] = {"update_config": {"monitor": "300ms"}}
        project.write({"compose.yaml": json.dumps({"services": {"app": service | keys}})})

    registry.add_index("published", "1", image_with_volume(api, "published", volumes=()))
    write("published")
    project.deploy("both", status=1)  # there is no Dockerfile
    project.deploy("both", "--no-build")
    published = image_of(api, "both_app")
    assert "@sha256:" in published
    for policy in ("always", "missing"):
        write("published", pull_policy=policy)
        assert "update service" not in project.deploy("both")

    project.write({"Dockerfile": "FROM busybox\nLABEL built=here\n"})
    write("published")
    project.deploy("both")
    assert "update service" not in project.deploy("both", "--no-build"), "its build is not missing"
    assert "@" not in image_of(api, "both_app")
    project.deploy("both", "--no-build", "--pull")
    assert image_of(api, "both_app") == published

    write("unpublished", pull_policy="always")
    assert "builds none" in project.deploy("both", "--no-build", status=1)
    project.deploy("both")
    assert image_of(api, "both_app") == f"{registry.host}/unpublished:1"
