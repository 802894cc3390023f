"""What a rollback returns to: never the failing template, a revoked password, or silently an open route."""

import pytest
from msgspec.structs import replace

from api.rules.labels import accesscontrol, httplabels
from api.rules.labels.references import VERSION_OF
from api.types.labels import DEPLOYED_BY
from api.types.objects import UpdateStatus
from api.types.secret import DependencySpec, Secret
from api.types.swarm import ServiceSpec
from manager.updates import revisions
from tests.support import manager_networks as nets
from tests.support.users import BCRYPT
from tests.unit.manager import make
from tests.unit.manager.spec.test_protection import ADMIN, LOGIN, Site, release


async def updating(state, first=None, second=None):
    site = await Site().create(release("1", first or {}))
    await site.update(release("2", second or {}))
    if state:
        await nets.fill(site.store, replace(site.service, update_status=UpdateStatus(state=state, started_at=7)))
    return site


@pytest.mark.parametrize("state", ["", "updating", "paused"])
async def test_scaling_and_labels_during_an_update_keep_its_target(state):
    site = await updating(state)
    await site.update(replace(site.service.spec, mode=make.service(3).spec.mode))
    if state != "paused":
        await site.update(replace(site.service.spec, labels=site.service.spec.labels | {"team": "a"}))
    back = revisions.spec_after_failure(site.service, lambda spec: ())
    assert back.task_template.container_spec.args == ["1"]
    assert (back.mode, back.labels) == (site.service.spec.mode, site.service.spec.labels)
    assert (site.service.update_status is not None) == (state == "updating")


@pytest.mark.parametrize(("labels", "state"), [({DEPLOYED_BY: "shoal"}, "paused"), ({}, None)])
async def test_scaling_resumes_a_paused_update_only_for_a_plain_service(labels, state):
    site = await updating("updating")
    spec = replace(site.service.spec, labels=site.service.spec.labels | labels)
    await nets.fill(site.store, replace(site.service, spec=spec, update_status=UpdateStatus(state="paused")))
    await site.update(replace(spec, mode=make.service(3).spec.mode))
    assert (site.service.update_status and site.service.update_status.state) == state
    await site.update(site.service.spec)
    assert site.service.update_status is None


async def test_a_protection_that_came_during_a_canary_can_be_removed_at_once():
    site = await Site().create(replace(release("1", {}), labels=release("1", {}).labels | {"shoal.canary": "1"}))
    canary = replace(site.service.spec, task_template=release("2", {}).task_template)
    await site.update(canary)
    await site.update(replace(canary, labels=canary.labels | {"shoal.http.allow": "10.0.0.0/8"}))
    await site.update(canary)
    assert site.policy().allow == ()
    assert revisions.spec_after_failure(site.service, lambda spec: ()).labels == canary.labels


async def test_after_an_update_a_rollback_undoes_only_the_scaling():
    site = await updating("completed")
    before = site.service.spec
    await site.update(replace(before, mode=make.service(3).spec.mode))
    assert (site.service.previous_spec, site.service.update_status) == (before, None)


async def test_scaling_does_not_end_a_rollback():
    site = await updating("rollback_started")
    await site.update(replace(site.service.spec, mode=make.service(3).spec.mode))
    assert site.service.update_status.state == "rollback_started"


async def test_a_protection_that_is_removed_during_an_update_returns_with_the_old_program():
    site = await updating("updating", LOGIN, LOGIN)
    await site.update(release("2", {}))
    assert revisions.spec_after_failure(site.service, lambda spec: ()).labels == release("1", LOGIN).labels


@pytest.mark.parametrize(
    ("first", "second", "secrets"),
    [
        ({}, ADMIN, ["", "users", ""]),
        ({}, LOGIN, ["users", "users", "users"]),
        (LOGIN, {"basic-auth": "secret:others"}, ["others", "others", "others"]),
        (ADMIN, ADMIN | {"route.admin.path": "/admin,/private"}, ["", "users", "users"]),
        (ADMIN, {"route.b.path": "/admin", "route.b.basic-auth": "secret:others"}, ["", "others", ""]),
        (ADMIN, {}, ["", "users", ""]),
    ],
)
async def test_an_automatic_rollback_keeps_new_passwords_and_protection(first, second, secrets):
    site = await updating("updating", first, second)
    back = revisions.spec_after_failure(site.service, lambda spec: ())
    routes = [httplabels.match(httplabels.routes(back.labels), "shop.test", p) for p in ("/", "/admin/", "/private/")]
    assert [route.policy.users_secret for route in routes] == secrets
    assert back.task_template.container_spec.args == ["1"]


async def test_a_manual_rollback_keeps_the_present_version_of_a_password_file():
    site = await Site().create(release("1", {}))
    for name in ("u-1", "u-2"):
        spec = DependencySpec(name=name, labels={VERSION_OF: "u"}, data=BCRYPT.encode())
        await nets.fill(site.store, Secret(id=name, spec=spec))
        await site.update(release(name, {"basic-auth": f"secret:{name}"}))
    await site.update(site.service.spec, roll_back=True)
    assert (site.policy().users_secret, site.service.spec.task_template.container_spec.args) == ("u-2", ["u-1"])


def test_a_rollback_that_opens_a_path_is_reported():
    (note,) = accesscontrol.describe_rollback_losses(release("2", ADMIN), release("1", {}))
    assert note.startswith("shop.test/admin loses its present basic-auth access rule")


def test_another_forward_auth_service_counts_as_a_loss():
    route = {"shoal.http.host": "shop.test", "shoal.http.port": "80"}
    earlier = ServiceSpec(name="web", labels=route | {"shoal.http.forward-auth": "service:weak/verify"})
    present = ServiceSpec(name="web", labels=route | {"shoal.http.forward-auth": "service:strict/verify"})
    assert accesscontrol.with_protection(earlier, present) == present
    assert "loses its present forward-auth" in accesscontrol.describe_rollback_losses(present, earlier)[0]
