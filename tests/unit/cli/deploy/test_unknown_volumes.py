"""Which failed look-ups of an image's volumes stop a deployment."""

from types import SimpleNamespace

import pytest

from api.errors import NotFound, Upstream
from api.types.auth import LIMIT_REACHED
from api.types.labels import ANONYMOUS_LABEL
from api.types.swarm import ContainerSpec, Mount, ServiceSpec, TaskSpec, UpdateConfig, VolumeOptions
from api.types.volumeviews import Images
from cli.swarm.deploy.model import IMAGE_ID, STACK, StackService, mounts_of
from cli.swarm.deploy.swarm import Deployed
from cli.swarm.deploy.translate import anonymous, deferred
from cli.swarm.deploy.translate.images import may_arrive_unread
from cli.swarm.deploy.translate.lookups import ImageLookups

LIMIT = Upstream(LIMIT_REACHED)
OUTAGE = Upstream("connection refused")


class Manager:
    """Its nodes have the image `app:old`."""

    def post(self, _path, _reply, body):
        return Images(images=[image for image in body.images if image != "app:old"])


@pytest.mark.parametrize(
    ("error", "image", "is_new", "is_refused"),
    [
        (LIMIT, "app:old", False, False),
        (LIMIT, "app:old", True, True),
        (LIMIT, "app:new", False, True),
        (OUTAGE, "app:old", False, False),
        (OUTAGE, "app:old", True, False),
        (OUTAGE, "app:new", False, True),
        (NotFound("manifest unknown"), "app:new", True, False),
    ],
)
def test_a_service_can_always_return_to_an_image_on_a_node(error, image, is_new, is_refused):
    spec = ServiceSpec(name="app", task_template=TaskSpec(container_spec=ContainerSpec(image=image)))
    assert may_arrive_unread(ImageLookups(Manager()), spec, error, is_new=is_new) == is_refused


class LimitedManager(Manager):
    """It has no image and no task itself, and its registry is at the limit."""

    def get(self, path, *_arguments, **_query):
        if path.startswith("/distribution/"):
            raise LIMIT
        if path.startswith("/images/"):
            raise NotFound("no such image")
        return []


def update(monkeypatch, before, after, *, directories=(), order="stop-first"):
    """Change the image of a running single replica. Returns its risks and the notes."""
    monkeypatch.setattr(anonymous, "tasks_of", lambda *_: [])

    def make_spec(image):
        return ServiceSpec(
            name="site_app",
            labels={STACK: "site"},
            task_template=TaskSpec(container_spec=ContainerSpec(image=image)),
            update_config=UpdateConfig(order=order),
            rollback_config=UpdateConfig(),
        )

    service = StackService(spec=make_spec(after), after=[], directories=list(directories))
    current = SimpleNamespace(id="id", spec=make_spec(before))
    notes = deferred.name_anonymous_volumes(ImageLookups(LimitedManager()), service, current, dict)
    return service.risks, notes


@pytest.mark.parametrize("order", ["stop-first", "start-first"])
@pytest.mark.parametrize("directories", [[], ["/srv/files"]])
def test_an_update_never_hides_that_the_volumes_are_unknown(monkeypatch, directories, order):
    risks, _ = update(monkeypatch, "app:old", "app:new", directories=directories, order=order)
    assert len(risks) == 1
    assert "cannot read the VOLUME paths" in risks[0]

    risks, notes = update(monkeypatch, "app:new", "app:old", directories=directories, order=order)
    assert risks == []
    assert "cannot read the VOLUME paths" in "".join(notes)


def test_an_update_that_keeps_its_image_needs_no_registry(monkeypatch):
    risks, notes = update(monkeypatch, "app:new", "app:new")
    assert risks == []
    assert notes == []


@pytest.mark.parametrize(
    ("path", "labels", "count"), [("/data", {}, 1), ("/other", {}, 0), ("/data", {"shoal.disposable": "/data"}, 0)]
)
def test_a_rename_keeps_the_volume_of_the_old_task(monkeypatch, path, labels, count):
    monkeypatch.setattr(anonymous, "_find_volumes_in_use", lambda *_: {"/data": "a" * 64})
    mount = Mount(
        type="volume", source="new", target=path, volume_options=VolumeOptions(labels={ANONYMOUS_LABEL: path})
    )
    renamed = ServiceSpec(name="s_pg", task_template=TaskSpec(container_spec=ContainerSpec(mounts=[mount])))
    old = Deployed("id", 1, ServiceSpec(name="s_db", labels=labels))
    assert len(list(anonymous.find_abandoned(ImageLookups(Manager()), renamed, [old]))) == count
    assert not list(anonymous.find_abandoned(ImageLookups(Manager()), renamed, [old], ["a" * 64]))
    unrelated = TaskSpec(container_spec=ContainerSpec(image="minio", args=["server"], mounts=[mount]))
    assert not list(anonymous.find_abandoned(ImageLookups(Manager()), ServiceSpec(task_template=unrelated), [old]))


def without_declaration(monkeypatch, before, after, labels=()):
    """Update a service with an anonymous volume at /www, which neither the file nor the image declares any more.
    Returns the targets of its mounts, and the notes."""
    monkeypatch.setattr(anonymous, "tasks_of", lambda *_: [])
    lookups = ImageLookups(Manager())
    monkeypatch.setattr(lookups, "fetch_instructions", lambda _: SimpleNamespace(volumes=[]))
    monkeypatch.setattr(lookups, "find_local_image", lambda _: object())

    def make_spec(image, *mounts):
        name, _, build = image.partition("#")
        container = ContainerSpec(image=name, labels={IMAGE_ID: build} if build else {}, mounts=list(mounts))
        return ServiceSpec(
            name="site_app",
            labels={STACK: "site"} | dict(labels),
            task_template=TaskSpec(container_spec=container),
            update_config=UpdateConfig(),
            rollback_config=UpdateConfig(),
        )

    options = VolumeOptions(labels={ANONYMOUS_LABEL: "/www"})
    mount = Mount(type="volume", source="www-{{.Task.Slot}}", target="/www", volume_options=options)
    service = StackService(spec=make_spec(after), after=[])
    notes = list(anonymous.name_volumes(lookups, service, Deployed("id", 1, make_spec(before, mount)), None))
    return [mount.target for mount in mounts_of(service.spec)], notes


@pytest.mark.parametrize("build", ["app#old", "app#new"])
def test_a_build_drops_the_volume_that_its_author_has_removed(monkeypatch, build):
    """That is the printed way to get files that the volume hides. The managers refuse it without the flag."""
    assert without_declaration(monkeypatch, "app#old", build) == ([], [])


def test_a_later_tag_keeps_an_undeclared_volume_and_says_how_to_drop_it(monkeypatch):
    targets, (note,) = without_declaration(monkeypatch, "app:1", "app:2")
    assert targets == ["/www"]
    assert "list /www in the label shoal.disposable" in note
    assert without_declaration(monkeypatch, "app:1", "app:2", {"shoal.disposable": "/www"}) == ([], [])
    assert without_declaration(monkeypatch, "app:2", "app:2") == (["/www"], [])
