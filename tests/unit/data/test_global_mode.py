"""A global service does not leave its data behind, but its nodes may come and go."""

import pytest

from tests.unit.data.stacks import Swarm, at, copy, stack_of

ON_M1, ON_W1 = "node.hostname==m1", "node.hostname==w1"


def make_global(source, on="", **keys):
    service = at(source, on=on, **keys)
    return service | {"deploy": {"mode": "global", "placement": service["deploy"]["placement"]}}


def find_refused_places(swarm, services, *copies, **options):
    return [refusal.place for refusal in swarm.admit(stack_of(services), *copies, **options).plan.refusals]


@pytest.mark.parametrize("source", ["data", "/srv/data"])
@pytest.mark.parametrize("is_removed", [False, True])
@pytest.mark.parametrize("make_first", [at, make_global])
def test_constraints_do_not_exclude_all_nodes_with_the_data(make_first, is_removed, source):
    swarm, data = Swarm(), copy(source, "w1")
    swarm.deploy({"db": make_first(source, on=ON_W1)}, homes=["w1"] if make_first is at else [])
    if is_removed:
        swarm.remove("s_db")
    elsewhere = {"db": make_global(source, ON_M1)}
    assert find_refused_places(swarm, elsewhere, data) == [source]
    assert find_refused_places(swarm, elsewhere, silent=["w1"]) == [source]
    assert find_refused_places(swarm, elsewhere) == []
    assert find_refused_places(swarm, elsewhere, data, allow_empty_volumes=[source]) == []
    assert find_refused_places(swarm, {"db": make_global(source, ON_W1)}, data) == []


def test_a_single_server_does_not_get_empty_copies_by_becoming_global():
    swarm, data = Swarm(), copy("data", "w1")
    swarm.deploy({"db": at("data")})
    cache = make_global("data", labels={"shoal.disposable": "/data"})
    assert find_refused_places(swarm, {"pg": make_global("data")}, data) == ["data"]
    assert find_refused_places(swarm, {"pg": cache}, data) == []
    assert find_refused_places(swarm, {"db": at("data"), "agent": make_global("data", image="agent")}, data) == []


@pytest.mark.parametrize("name", ["agent", "renamed"])
@pytest.mark.parametrize(("first", "second"), [("", ""), ("", ON_M1), (ON_W1, ""), (ON_M1, ON_M1)])
def test_an_agent_may_gain_and_lose_nodes(first, second, name):
    swarm = Swarm()
    swarm.deploy({"agent": make_global("data", first)}, homes=[])
    assert find_refused_places(swarm, {name: make_global("data", second)}, copy("data", "w1")) == []
