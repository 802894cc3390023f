"""A promotion whose host stops responding to the client."""

from types import SimpleNamespace

import msgspec
import pytest

from api.errors import Conflict, Unavailable
from api.types.swarm_views import ManagerStatusView
from cli.swarm.nodes import promotion


def promote_without_ssh(monkeypatch, reachability):
    """Returns the roles that the node was given."""
    roles = []

    def info(path, kind):
        if roles:
            raise Unavailable("the connection was lost")
        return SimpleNamespace(swarm=SimpleNamespace(node_addr="10.0.0.3"))

    status = msgspec.convert({"Reachability": reachability, "Addr": "10.0.0.3:2377"}, ManagerStatusView)
    node = SimpleNamespace(id="n", manager_status=status, spec={"Role": "manager"})
    monkeypatch.setattr(promotion.swarm, "update", lambda client, node_id, **spec: roles.append(spec["Role"]))
    monkeypatch.setattr(promotion, "demote", lambda *arguments: roles.append("worker"))
    monkeypatch.setattr(promotion, "name_of", lambda node: "w1")
    client, host = SimpleNamespace(get=lambda path, kind: node), SimpleNamespace(daemon=SimpleNamespace(get=info))
    promotion.promote(client, "n", host, timeout_s=0)
    return roles


def test_a_node_that_has_its_vote_stays_a_manager(monkeypatch):
    assert promote_without_ssh(monkeypatch, "reachable") == ["manager"]


def test_a_node_that_the_managers_have_not_reached_is_demoted(monkeypatch):
    with pytest.raises(Conflict, match="w1 stays a worker"):
        promote_without_ssh(monkeypatch, "unknown")
