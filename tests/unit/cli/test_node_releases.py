"""`shoal node upgrade` installs no package that would skip a release."""

from contextlib import nullcontext
from types import SimpleNamespace

import pytest

from api.errors import Conflict
from cli.swarm.nodes import packages, rolling
from cli.swarm.nodes.releases import check_no_skip
from daemon import VERSION
from tests.releases import RELEASES

LAST = RELEASES[0].version


def node(name, version, state="ready"):
    description = SimpleNamespace(
        engine=SimpleNamespace(engine_version=version), platform=SimpleNamespace(architecture="")
    )
    return SimpleNamespace(id=name, shown_name=name, description=description, status=SimpleNamespace(state=state))


@pytest.mark.parametrize(
    ("others", "package", "is_refused"),
    [
        ([node("b", "0.3.1+9fca8cd5")], f"{VERSION}+20261226120000.1630.g1a2b3c4d", True),
        ([node("b", RELEASES[1].version)], VERSION, True),
        ([node("b", RELEASES[1].version)], LAST, False),
        ([node("b", "0.1.0")], "0.4.0", False),
        ([node("b", LAST), node("c", VERSION), node("d", "")], VERSION, False),
        ([node("b", "0.1.0", "down")], VERSION, False),
        ([], VERSION, False),
    ],
)
def test_the_skipped_release_check_counts_only_other_ready_nodes(others, package, is_refused):
    with pytest.raises(Conflict, match=f"on b is too old.*Install {LAST}") if is_refused else nullcontext():
        check_no_skip([node("a", "0.1.0"), *others], "a", package)


def test_the_package_of_an_earlier_release_skips_none_either():
    with pytest.raises(Conflict, match=r"on b is too old.*Install 0\.4\.0"):
        check_no_skip([node("a", "0.3.1"), node("b", "0.3.1")], "a", "0.5.0")


@pytest.mark.parametrize(
    ("versions", "is_refused"),
    [(["0.3.1", "0.3.1"], True), ([LAST, "0.3.1"], True), (["0.3.1", LAST], False), ([VERSION, "0.3.1"], False)],
)
def test_a_dry_run_refuses_a_skip(monkeypatch, versions, is_refused):
    nodes = list(map(node, "ab", versions, strict=True))
    state = SimpleNamespace(nodes=nodes, order_workers_first=lambda names: nodes)
    monkeypatch.setattr(packages, "own_version", lambda: VERSION)
    monkeypatch.setattr(rolling.closingports, "select_checks", lambda *versions: [])  # these nodes have no hosts
    monkeypatch.setattr(
        rolling, "_run_node_by_node", lambda given, plan, *rest, **options: [plan(state, node) for node in nodes]
    )
    with pytest.raises(Conflict, match="on b is too old") if is_refused else nullcontext():
        rolling.upgrade(SimpleNamespace(dry_run=True, package=None, nodes=[]))


def test_a_package_that_is_newer_than_the_client_skips_no_release():
    with pytest.raises(Conflict, match=r"on b is too old.*Install 0\.98\.0"):
        check_no_skip([node("a", VERSION), node("b", VERSION)], "a", "0.99.0")
