"""Which of a project's directories the default backups get, and what the plan says about the others."""

import pytest
from msgspec.structs import replace

from api.types.dataplan import DataRequest, DataService
from api.types.levels import LEVEL
from api.types.objects import Node
from manager.data.plan.admit import admit
from manager.data.plan.state import Survey
from tests.unit.data.stacks import Swarm, specs_of


def admitted(swarm, labels=None, home_paths=()):
    for node in swarm.view.all(Node):
        swarm.put(replace(node, description=replace(node.description, level=LEVEL)))
    mounts = [
        {"type": "bind", "source": "/p/up", "target": "/up"},
        {"type": "volume", "source": "data", "target": "/d"},
    ]
    (spec,) = specs_of({"db": {"image": "db", "volumes": mounts}})
    spec = replace(spec, labels=spec.labels | {"com.docker.stack.deployed-by": "shoal"} | (labels or {}))
    service = DataService(spec=spec, project_paths=["/p/up"], home_paths=home_paths)
    admission = admit(swarm.view, Survey((), ()), "s", DataRequest(services=[service]), "m1")
    return spec, admission.records["s_db"], "no backup covers /up" in " ".join(admission.plan.warnings)


@pytest.mark.parametrize(
    ("home_paths", "expected"), [([], (["/p/up"], False)), (["/p/up"], ([], True)), (None, ([], True))]
)
def test_a_directory_with_the_home_directory_is_not_recorded(home_paths, expected):
    _, record, warns = admitted(Swarm(), home_paths=home_paths)
    assert (record.project_paths, warns) == expected


def test_the_plan_names_the_directory_that_a_new_label_leaves_out():
    swarm = Swarm()
    spec, record, _ = admitted(swarm)
    swarm.run(spec, ["m1"], record)
    assert admitted(swarm, {"shoal.backup": "@daily"})[2]
    assert not admitted(swarm, {"shoal.backup": "@daily", "shoal.backup.binds": "/up"})[2]
