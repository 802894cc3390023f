"""Which volumes `shoal run --volume` mounts, where, and on which node."""

import pytest
from msgspec.structs import replace

from api.errors import InvalidArgument, NotFound, Unavailable
from api.types.swarm import ContainerSpec, Mount, Placement, ServiceSpec, TaskSpec
from api.types.volumeviews import SwarmVolume, SwarmVolumes
from cli.swarm.oneoff import copies
from cli.swarm.oneoff.livedata import protection_beside
from cli.swarm.oneoff.spec import Overrides, make_one_off_spec

DATA = Mount(type="volume", source="shop_data", target="/data")
SERVICE = ServiceSpec(
    name="shop_web",
    task_template=TaskSpec(
        container_spec=ContainerSpec(image="app", mounts=[DATA]), placement=Placement(constraints=["node.role==worker"])
    ),
)
COPY = SwarmVolume(name="copy", node_id="2", node="w2", copy_of="shop_db", snapshot="4f1c09ab")


def choose(*rows, nodes=("2",), warnings=()):
    listing = SwarmVolumes(volumes=list(rows), warnings=list(warnings))
    named = {node_id: f"w{node_id}" for node_id in nodes}
    return copies.choose_node(["copy"], listing, "shop_web", {"shop_web", "shop_db"}, named)


def test_a_copy_is_mounted_beside_the_services_own_data():
    mounts = copies.parse_mounts(["copy:/data2/", "other:/old:ro"], SERVICE)
    task = make_one_off_spec(SERVICE, Overrides(copies=mounts, node_of_copies="2"), "abc123", "").task_template
    assert [(mount.source, mount.target, mount.read_only) for mount in task.container_spec.mounts] == [
        ("shop_data", "/data", False),
        ("copy", "/data2", False),
        ("other", "/old", True),
    ]
    assert all(mount.volume_options.no_copy for mount in mounts)
    assert task.placement.constraints == ["node.role==worker", "node.id==2"]


@pytest.mark.parametrize(
    "text", ["copy", ":/old", "copy:old", "copy:/", "copy:/old:z", "copy://data", "copy:/data/old"]
)
def test_invalid_and_overlapping_paths_are_refused(text):
    with pytest.raises(InvalidArgument, match=r"invalid --volume|overlaps the mount at /data"):
        copies.parse_mounts([text], SERVICE)


@pytest.mark.parametrize(
    "change", [{"copy_of": ""}, {"copy_of": "blog_db"}, {"slots": ["shop_db.1"]}, {"current": True}]
)
def test_no_other_volume_is_accepted(change):
    assert choose(COPY) == "2"
    with pytest.raises(InvalidArgument, match="takes only an unused copy"):
        choose(replace(COPY, **change))


def test_a_copy_that_is_not_listed_is_not_created():
    with pytest.raises(NotFound, match="shoal volume restore shop_web makes a copy"):
        choose()
    with pytest.raises(Unavailable, match="node w2 is down"):
        choose(warnings=["node w2 is down"])


def test_the_command_runs_where_both_the_data_and_the_copy_are():
    assert choose(COPY, nodes=["1", "2"]) == choose(COPY, nodes=[]) == "2"
    with pytest.raises(InvalidArgument, match=r"run: shoal volume restore shop_db --snapshot 4f1c09ab --node w1$"):
        choose(COPY, nodes=["1"])


def test_beside_a_copy_only_a_database_server_has_its_data_read_only():
    assert list(protection_beside(SERVICE, ["postgres"], [], "sh", has_copy=True).read_only) == ["/data"]
    assert not protection_beside(SERVICE, ["postgres"], [], "sh").read_only
    assert not protection_beside(SERVICE, ["gunicorn"], [], "sh", has_copy=True).read_only


def test_the_printed_command_gives_each_copy_a_path():
    command = copies.format_command("db", ["a.restored-1", "b.restored-1"])
    assert command == "shoal run --volume a.restored-1:/restored/a --volume b.restored-1:/restored/b --entrypoint sh db"
