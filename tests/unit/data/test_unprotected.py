"""Which of a project's paths are data, and what the plan says about data that no backup can have."""

import pytest
from msgspec.structs import replace

from api.types.dataplan import DataRequest, DataService
from api.types.levels import LEVEL
from api.types.objects import Node
from api.types.swarm import GlobalService, ServiceMode
from manager.data.plan.admit import admit
from manager.data.plan.state import Survey
from tests.unit.data.stacks import Swarm, specs_of


def admitted(swarm, mode=None, is_restore=False, **given):
    for node in swarm.view.all(Node):
        swarm.put(replace(node, description=replace(node.description, level=LEVEL)))
    mounts = [
        {"type": "bind", "source": "/p/up", "target": "/up"},
        {"type": "volume", "source": "data", "target": "/d"},
    ]
    (spec,) = specs_of({"db": {"image": "db", "volumes": mounts}})
    spec = replace(spec, labels=spec.labels | {"com.docker.stack.deployed-by": "shoal"}, mode=mode or spec.mode)
    service = DataService(spec=spec, project_paths=["/p/up"], **{"home_paths": []} | given)
    admission = admit(swarm.view, Survey((), ()), "s", DataRequest(services=[service], is_restore=is_restore), "m1")
    return spec, admission.records["s_db"], "no backup covers /up" in " ".join(admission.plan.warnings)


@pytest.mark.parametrize(
    ("given", "expected"),
    [
        ({}, []),
        ({"home_paths": ["/p/up"]}, ["/p/up"]),
        ({"home_paths": None}, ["/p/up"]),
        ({"tracked_files": ["/p/up"]}, ["/p/up"]),
    ],
)
def test_a_home_directory_and_a_tracked_file_are_no_data(given, expected):
    _, record, warns = admitted(Swarm(), **given)
    assert (record.ignored_paths, warns) == (expected, False)


def test_a_file_is_data_again_once_git_no_longer_tracks_it():
    swarm = Swarm()
    spec, record, _ = admitted(swarm, tracked_files=["/p/up"])
    swarm.run(spec, ["m1"], record)
    assert admitted(swarm, is_restore=True)[1].ignored_paths == ["/p/up"], "a rollback reads no file"
    assert admitted(swarm)[1].ignored_paths == []


def test_the_plan_names_the_data_of_a_global_service():
    assert admitted(Swarm(), mode=ServiceMode(global_=GlobalService()))[2]
