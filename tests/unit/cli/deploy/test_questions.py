"""What a deployment or a rollback needs confirmation for. integration/swarm/test_confirmation.py has git's part."""

from types import SimpleNamespace

import pytest

from api.rules.labels import publishing
from api.rules.rollout.addresses import Address
from api.types.stacks import Result, RevisionView, StackHistory
from api.types.swarm import (
    ContainerSpec,
    EndpointSpec,
    NetworkAttachmentConfig,
    PortConfig,
    SecretReference,
    ServiceSpec,
    TaskSpec,
)
from cli.swarm.deploy import questions
from cli.swarm.deploy.notes import Loss, Removal
from cli.swarm.deploy.plan import safeguards, withdrawals

ROUTE = {"shoal.http.host": "shop.test", "shoal.http.port": "80"}
ALLOW = ROUTE | {"shoal.http.allow": "10.0.0.0/8"}
SERVED = Address(name="https://shop.test", service="shop_web", host="shop.test", works=True, state="200 OK")
LISTS = (
    "lost_files",
    "restricted_files",
    "lost_safeguards",
    "lost_commits",
    "newer_commits",
    "lost_outbound",
    "losses",
)


def web(labels=None, *, secret="", address="", network="", port=8080):
    secrets = [SecretReference(secret_name=secret)] if secret else []
    networks = [NetworkAttachmentConfig(target=network)] if network else []
    ports = [PortConfig(protocol="tcp", target_port=80, published_port=port)] if address else []
    return ServiceSpec(
        name="shop_web",
        labels=(labels or {}) | ({f"{publishing.PREFIX}{port}": address} if address else {}),
        task_template=TaskSpec(container_spec=ContainerSpec(image="busybox", secrets=secrets), networks=networks),
        endpoint_spec=EndpointSpec(ports=ports),
    )


def list_losses(present, planned, *, deployed=None, working=(SERVED,), pruned=False, was_planned=True, **facts):
    """`deployed`: the spec of the last revision, if a command has changed the service since."""
    changed, removed = ([], ["shop_web"]) if pruned else ([planned], [])
    defaults = {name: [] for name in LISTS} | {"rollback_to": 0, "has_later_files": False}
    planner = SimpleNamespace(
        **defaults | facts,
        hidden_files=[],
        withdrawals=withdrawals.find({"shop_web": present}, changed, removed),
        removed_safeguards=safeguards.list_lost_protections(changed, {"shop_web": present}),
    )
    changes = SimpleNamespace(
        stack=SimpleNamespace(name="shop"),
        current={"shop_web": SimpleNamespace(spec=present)},
        changed_specs=lambda: changed,
        removed_names=removed,
    )
    revision = RevisionView(
        number=1, time="", result=Result.SUCCEEDED, services=[deployed or present], planned=["shop_web"] * was_planned
    )
    history = StackHistory(revisions=[revision], present=[present])
    return " ".join(questions.list_losses(planner, changes, history, working))


@pytest.mark.parametrize(
    ("present", "planned", "facts", "expected"),
    [
        (web(ALLOW), web(ROUTE), {}, "takes away the allow access rule of shop.test"),
        (web(ROUTE), web(), {}, "takes away shop.test, where shop serves now"),
        (web(ALLOW), web(ROUTE), {"has_later_files": True, "deployed": web(ROUTE)}, "the allow access rule"),
        (web(), web(), {"newer_commits": ["a"], "has_later_files": True}, "replaces a newer commit"),
        (web(), web(), {"lost_commits": ["a", "b"]}, "takes away 2 commits"),
        (web(), web(), {"lost_files": ["auth.conf"], "has_later_files": True}, "auth.conf, which this clone lacks"),
        (web(), web(), {"lost_outbound": ["shop_web"], "has_later_files": True}, "the outbound access of shop_web"),
        (web(secret="new"), web(secret="old"), {"deployed": web(secret="old")}, "the secret new, which docker"),
        (web(address="127.0.0.1"), web(address="0.0.0.0"), {"has_later_files": True}, "opens port 80/tcp"),
        (web(secret="new"), web(secret="old"), {"deployed": web(secret="old"), "was_planned": False}, "the secret new"),
        (web(address="127.0.0.1"), web(address="0.0.0.0", port=9090), {}, "opens port 80/tcp"),
        (web(address="127.0.0.1"), web(network="host"), {}, "opens port 80/tcp"),
        (web(address="127.0.0.1"), web(address="0.0.0.0"), {"rollback_to": 1}, "opens port 80/tcp"),
        (web(), web(), {"rollback_to": 1, "lost_safeguards": ["the backup schedule of db"]}, "the backup schedule"),
    ],
)
def test_it_needs_confirmation(present, planned, facts, expected):
    assert expected in list_losses(present, planned, **facts)


@pytest.mark.parametrize(
    ("present", "planned", "facts"),
    [
        pytest.param(web(ROUTE), web(ALLOW), {}, id="a new access rule"),
        pytest.param(web(ALLOW), web(ROUTE), {"has_later_files": True}, id="a committed removal of an access rule"),
        pytest.param(web(ROUTE), web(), {"has_later_files": True}, id="a committed removal of an address"),
        pytest.param(web(ROUTE), web(), {"working": ()}, id="an address that does not work"),
        pytest.param(web(ALLOW), None, {"pruned": True}, id="--prune"),
        pytest.param(web(ROUTE), web(), {"rollback_to": 1}, id="a rollback to before a route"),
        pytest.param(web(secret="old"), web(secret="new"), {}, id="a rotation by the file"),
        pytest.param(web(secret="old"), web(secret="new"), {"was_planned": False}, id="a rotation after a long time"),
        pytest.param(web(secret="new"), web(secret="newer"), {"deployed": web(secret="old")}, id="a further rotation"),
        pytest.param(web(secret="new"), web(secret="new"), {"deployed": web(secret="old")}, id="the file follows"),
        pytest.param(web(address="0.0.0.0"), web(address="127.0.0.1"), {}, id="a port becomes private"),
        pytest.param(web(address="127.0.0.1"), web(), {}, id="a private port is closed"),
    ],
)
def test_it_needs_none(present, planned, facts):
    assert list_losses(present, planned, **facts) == ""


def test_a_warning_of_a_loss_needs_confirmation_also_in_a_rollback():
    loss = Loss("shop_web: gets revoked passwords")
    for facts in ({}, {"rollback_to": 1}, {"has_later_files": True}):
        assert list_losses(web(), web(), losses=[loss], **facts) == f"{loss}."
    assert list_losses(web(), web(), losses=[Removal(loss)]) == f"{loss}."
    assert not list_losses(web(), web(), losses=[Removal(loss)], has_later_files=True)
