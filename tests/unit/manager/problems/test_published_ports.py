"""Problems of published ports, from the reports of nodes."""

import pytest

from api.types.objects import NodeState
from api.types.usage import NetworkUsage, NodeUsage
from manager.problems.publishedports import port_problems
from tests.support.manager_networks import fill, node, service
from tests.support.manager_store import new_store


@pytest.mark.parametrize(
    ("absent", "expected"),
    [
        ({"a": ["10.0.0.2", "eht1"], "b": ["10.0.0.1", "eht1"]}, ["eht1"]),
        ({"a": ["10.0.0.2"], "b": []}, []),
        ({"a": ["10.0.0.2"]}, []),
    ],
)
async def test_an_address_is_a_problem_once_every_ready_node_lacks_it(
    absent: dict[str, list[str]], expected: list[str]
) -> None:
    store, _ = new_store()
    web = service()
    await fill(store, node("a", "a"), node("b", "b"), node("c", "c", NodeState.DOWN), web)
    usages = {name: NodeUsage(network=NetworkUsage(absent_addresses={web.id: words})) for name, words in absent.items()}
    assert [problem.what for problem in port_problems(store.view(), usages)] == [
        f"{web.spec.name} publishes a port on {word}, which no ready node has" for word in expected
    ]
