"""Problems of the paths between nodes."""

import pytest
from msgspec.structs import replace

from api.types.objects import NodeDescription, NodeState
from api.types.swarm import IPAMPool
from api.types.usage import NetworkUsage, NodeUsage
from manager.problems.datapaths import path_problems
from tests.support.manager_networks import fill, network, node
from tests.support.manager_store import new_store


@pytest.mark.parametrize(
    ("reports", "expected"),
    [
        ({"a": "b", "b": "a"}, ["Node b is unreachable on overlay networks from a"]),
        ({"a": "bc", "b": "a", "c": "a"}, ["Node a is unreachable on overlay networks from b, c"]),
        ({"a": "d", "d": "a"}, []),
        ({"a": "x"}, []),
    ],
)
async def test_a_broken_path_between_ready_nodes_is_reported_once(reports: dict[str, str], expected: list[str]) -> None:
    store, _ = new_store()
    await fill(store, *(node(name, name) for name in "abc"), node("d", "d", NodeState.DOWN))
    usages = {name: NodeUsage(unreachable=list(others)) for name, others in reports.items()}
    assert [problem.what for problem in path_problems(store.view(), usages)] == expected


@pytest.mark.parametrize(("advertised", "is_named"), [("192.168.0.7", True), ("5.5.5.5", False), ("", False)])
async def test_the_hint_names_a_worker_behind_nat(advertised: str, is_named: bool) -> None:
    store, _ = new_store()
    worker = replace(node("a", "5.5.5.5"), description=NodeDescription(hostname="a", advertised_host=advertised))
    await fill(store, worker, node("b", "b"))
    (problem,) = path_problems(
        store.view(), {"a": NodeUsage(unreachable=["b"]), "b": NodeUsage(unreachable=["5.5.5.5"])}
    )
    assert ("a seems to be behind NAT, which needs shoal wireguard on" in problem.hint) == is_named


@pytest.mark.parametrize(("mtu", "expected"), [(1330, []), (1320, ["a"]), (0, [])])
async def test_a_path_that_is_too_narrow_for_ipv6_is_reported(mtu: int, expected: list[str]) -> None:
    store, _ = new_store()
    narrow = replace(node("a", "a"), description=NodeDescription(hostname="a", data_path_mtu=mtu))
    await fill(store, narrow, network("four"), replace(network("six"), pool6=IPAMPool(subnet="fd00::/64")))
    assert [problem.name for problem in path_problems(store.view(), {})] == expected


@pytest.mark.parametrize(
    ("mtu", "narrowest", "expected"),
    [
        (1400, {"a": "c", "b": "c"}, ["Node c lowers the MTU of overlay networks"]),
        (1000, {"a": "c", "b": "c"}, ["The path MTU of c is below 1200"]),
        (1000, {}, ["The path MTU of a is below 1200"]),
        (1400, {}, []),
        (1400, {"a": "b", "b": "a"}, []),
    ],
)
async def test_the_node_that_lowers_the_mtu_is_named(mtu: int, narrowest: dict[str, str], expected: list[str]) -> None:
    store, _ = new_store()
    nodes = [replace(node(name, name), description=NodeDescription(hostname=name, data_path_mtu=mtu)) for name in "abc"]
    await fill(store, *nodes, network())
    usages = {name: NodeUsage(network=NetworkUsage(narrowest=[other])) for name, other in narrowest.items()}
    assert [problem.what for problem in path_problems(store.view(), usages)] == expected
