"""Which ports and routes change their service, and in which order. simulation/system/moves.py deploys them."""

from cli.swarm.deploy.plan import moves
from tests.unit.data.stacks import present, stack_of


def server(port=0, host="", after=""):
    labels = {"shoal.http.host": host, "shoal.http.port": "80"} if host else {}
    ports = [{"target": 80, "published": str(port), "host_ip": "0.0.0.0"}] if port else []
    return {"image": "app", "ports": ports, "deploy": {"labels": labels}, "depends_on": {after: {}} if after else {}}


def plan(before, after, replaced=()):
    stack = stack_of(after)
    return moves.with_order(moves.find_moves(stack, present(before)), stack, replaced)


def test_a_giver_keeps_its_route_with_a_higher_priority_and_releases_its_port():
    before = {"app": server(8080, "shop.test")}
    (move,) = plan(before, {"app": server(), "front": server(8080, "shop.test", after="app")})
    assert move == moves.Move("s_app", "s_front", {("tcp", 8080)}, {"shoal.http.priority": "1"}, giver_waits=True)
    spec = present(before)["s_app"].spec
    assert moves.has_only_other_priorities(spec, moves.with_priorities(spec, [move]))
    released = moves.without_ports(spec, move.ports)
    assert (released.endpoint_spec.ports, spec.labels.keys() - released.labels.keys()) == ([], {"shoal.publish.8080"})


def test_no_order_has_a_cycle():
    (move,) = plan({"app": server(8080)}, {"app": server(), "front": server(8080, after="app")}, ["s_app"])
    assert not move.giver_waits
    swap = plan({"a": server(1), "b": server(2)}, {"a": server(2), "b": server(1)})
    assert sorted(move.giver_waits for move in swap) == [False, True]


def test_what_a_service_keeps_or_nobody_takes_is_no_move():
    before = {"app": server(8080, "shop.test")}
    assert not plan(before, before | {"front": server(8080, "shop.test")})
    assert not plan(before, {"app": server()})
