"""Grants, services that have more than them, and the life of a certificate."""

import base64
import shlex

import msgspec
import pytest

from api.errors import Forbidden, InvalidArgument
from api.rules.access.grants import Scope, equals_root
from api.types.access import ApiClient, ClientBody
from api.types.auth import AuthConfig
from api.types.dataplan import DataRequest
from api.types.labels import ANONYMOUS_LABEL, BUILD_KEY
from api.types.objects import Task, TaskState, UpdateStatus
from api.types.secret import DependencySpec
from api.types.swarm import IMAGE_ID_LABEL, PinnedImage
from cli.swarm.access.context import new_key
from daemon.swarm.imagepins import _stored_login
from manager import operations as ops
from manager.access.expiry import NOTICE_NS, expiry_problems
from manager.access.stack.ownership import ImageUse, Ownership
from manager.access.stack.specs import check_data_request, check_new_dependency, needs_of_tasks
from manager.access.stack.tasks import confine_task
from manager.images.pins import with_pin
from manager.stacks import history
from manager.store.transitions import Component
from tests.support.waiting import eventually
from tests.unit.stackaccess.test_classes import mount
from tests.unit.stackaccess.world import BLOG_IMAGE, PUBLIC, container, deep_merge, named_spec, spec, world_in
from worker.distribution.local import parse_name

pytestmark = pytest.mark.virtual_time


def site(host, path="/"):
    return {"Labels": {"shoal.http.host": host, "shoal.http.path": path, "shoal.http.port": "80"}}


def test_a_pattern_covers_previews_only():
    stacks = ["shop-pr-1", "shop", "shop-pr-", "shop-pr-1_a", "Shop-pr-1", "a-shop-pr-1", ""]
    assert list(filter(Scope("ci", "shop-pr-*").covers, stacks)) == ["shop-pr-1"]


async def test_only_a_new_certificate_also_covers_the_beginning_of_its_pattern(tmp_path):
    async with world_in(tmp_path) as world:
        await world.manager.access.add(
            "both", ClientBody(role="stack", stack="shop*", request=new_key()[1], address="m")
        )
        scope = Ownership.of_client(world.manager.store.view(), "both").scope
    assert list(filter(scope.covers, ["shop", "shop-staging", "sho", "shop_eu"])) == ["shop", "shop-staging"]
    assert not Scope("earlier", "shop*").covers("shop")
    assert not Scope.of_pattern("shop-pr-*").covers("shop-pr-")


def test_a_grant_of_a_system_path_counts_as_root_access():
    paths = ["/", "/var", "/var/run/docker.sock:ro", "//etc", "/home/ann", "/srv/{{.Service.Labels.a}}"]
    assert all(equals_root(f"bind:{path}") for path in paths)
    assert not any(equals_root(f"bind:{path}") for path in ("/srv/a", "/etc/localtime:ro", "/srv/{{.Task.Slot}}"))


async def test_the_printed_command_allows_exactly_what_was_refused(tmp_path):
    async with world_in(tmp_path) as world:
        wanted = deep_merge(site("shop.example.com"), mount(Type="bind", Source="/srv/a b", ReadOnly=True))
        message = (await world.ci("POST", world.update(), spec(change=wanted)))[2]["message"]
        await world.allow(*shlex.split(message.partition("shoal access allow ci ")[2]))
        await world.ok(world.ci, "POST", world.update(), spec(change=wanted))
        assert (await world.gate.required_grants("shop")).grants == {
            "shop_web": ["bind:/srv/a b:ro", "host:shop.example.com"]
        }
        await world.ok(world.admin, "POST", world.update("blog_web"), spec("blog_web", site("blog.example.com")))
        await world.allow("host:*.example.com", "bind:/mnt", "bind:/mnt/below")
        for change, grant in (
            (mount(Type="bind", Source="/srv/a b"), "'bind:/srv/a b'"),
            (mount(Type="bind", Source="/mnt/below"), "security:mount-below=/mnt"),
            (site("blog.example.com", "/login"), "shared-host:blog.example.com"),
            (mount(Source="shop_old_data"), "volume:shop_old_data"),
            (mount(Source="shop_test_data"), "volume:shop_test_data"),
            (mount(Source="shop_bound"), "volume-option:shop_bound:device=/srv"),
        ):
            await world.refuses("POST", world.update(), spec(change=change), saying=grant)
        await world.refuses("POST", "/swarm/volumes/remove", {"Name": "shop_old_data"})


async def test_a_privileged_service_can_only_be_scaled_and_restarted(tmp_path):
    async with world_in(tmp_path) as world:
        privileged = spec(change=mount(VolumeOptions={"DriverConfig": {"Options": {"device": "/etc"}}}))
        await world.ok(world.admin, "POST", world.update(), privileged)
        assert (await world.gate.required_grants("shop")).withheld == {
            "shop_web": ["volume-option:shop_data:device=/etc"]
        }
        for change in (container(Args=["sh"]), {"Labels": {"a": "b"}}, container(Mounts=[])):
            await world.refuses("POST", world.update(), deep_merge(privileged, change))
        await world.refuses("POST", "/services/create", spec("shop_new", mount()))
        await world.refuses("DELETE", "/services/shop_web", saying="volume-option:shop_data")
        restarted = {"TaskTemplate": {"ForceUpdate": 1}, "Mode": {"Replicated": {"Replicas": 1}}}
        await world.ok(world.ci, "POST", world.update(), deep_merge(privileged, restarted))


async def test_an_administrators_login_and_key_stay_theirs(tmp_path):
    async with world_in(tmp_path) as world:
        login = base64.b64encode(b'{"username": "ann", "password": "p"}').decode()
        await world.ok(world.admin, "POST", world.update(), spec(), X_Registry_Auth=login)
        service = world.manager.store.view().service_named("shop_web")
        assert [_stored_login(service, parse_name(name)) for name in ("other", f"a.test/{PUBLIC}")] == [login, ""]
        path = "/swarm/version-key?stack=shop"
        assert (await world.ok(world.ci, "POST", path))["Key"] != (await world.ok(world.admin, "POST", path))["Key"]


async def test_a_stack_certificate_has_expiry_alerts_and_constrains_the_swarm(tmp_path):
    async with world_in(tmp_path) as world:
        view, access = world.manager.store.view(), world.manager.access
        notice = view.get(ApiClient, "ci").expires_at - NOTICE_NS
        assert [len(list(expiry_problems(view, now))) for now in (notice - 1, notice)] == [0, 1]
        published = spec(change={"EndpointSpec": {"Ports": [{"TargetPort": 1, "PublishedPort": 2378}]}})
        assert (await world.admin("POST", world.update(), published))[0] == 400
        assert (await world.admin("POST", "/services/create", b"[" * 100_000))[0] == 400
        await access.revoke("ci")
        await world.refuses("GET", "/services")
        await world.ok(world.admin, "POST", world.update(), published)
        for stack, message in (("", "which service 'shop_web' publishes"), ("shop", "need the role stack")):
            with pytest.raises(InvalidArgument, match=message):
                await access.add("ann", ClientBody(role="admin", stack=stack, request=new_key()[1], address="m"))


async def test_the_offered_grants_give_no_more_than_the_stack_has(tmp_path):
    async with world_in(tmp_path) as world:
        labels = {
            "shoal.backup": "@daily",
            "shoal.backup.repository": "s3:a.test/b",
            "shoal.backup.secret": "blog_file",
        }
        present = spec(
            change=mount(Source="blog_data", ReadOnly=True, VolumeOptions={"NoCopy": True}) | {"Labels": labels}
        )
        await world.ok(world.admin, "POST", world.update(), present)
        secret = named_spec("shop_password") | {"Data": "eA=="}
        await world.ok(world.admin, "POST", "/secrets/create", secret | {"Name": "password-000000000000"})
        for grants in (await world.gate.required_grants("shop")).grants.values():
            await world.allow(*grants)
        await world.ok(world.ci, "POST", world.update(), deep_merge(present, container(Args=["new"])))
        await world.ok(world.ci, "POST", "/secrets/create", secret | {"Name": "password-111111111111"})
        port = {"EndpointSpec": {"Ports": [{"TargetPort": 1, "PublishedPort": 81}]}}
        wildcard = deep_merge(site("*.example.com") | port, {"Labels": {"shoal.http.tls": "off"}})
        await world.ok(world.admin, "POST", world.update("blog_web"), spec("blog_web", wildcard))
        await world.allow("host:*.example.com", "image:a/swarm-cronjob")
        anonymous = {"NoCopy": True, "Labels": {ANONYMOUS_LABEL: "/data"}}
        for change, grant in (
            (mount(Source="blog_data"), "volume:blog_data may belong to another stack"),
            (mount(Source="blog_data", ReadOnly=True), "fill:blog_data"),
            (mount(Source="blog_data", ReadOnly=True, VolumeOptions=anonymous), "volume:blog_data may belong"),
            (container(Image=f"a/swarm-cronjob@{BLOG_IMAGE}"), "label:swarm.cronjob"),
            (port, "in use by service"),
            ({"Labels": {"shoal.env.A": "blog_file"}}, "secret:blog_file"),
            ({"Labels": {"shoal.http.tls": "dns:shop_file"}}, "label:shoal.http.tls=dns:shop_file"),
            (site("blog.example.com"), "shared-host:blog.example.com"),
        ):
            await world.refuses("POST", world.update(), spec(change=change), saying=grant)


async def test_image_names_that_a_stack_certificate_may_use(tmp_path):
    async with world_in(tmp_path) as world:
        images = world.gate.images("ci")
        await world.allow("image:blog-web")
        await world.ok(
            world.admin, "POST", world.update(), spec(change=container(Image="shop-web", CapabilityAdd=["ALL"]))
        )
        await images.check_image_allowed(ImageUse("shop-new", (BLOG_IMAGE,), is_pinned=True), None)
        for name, is_pinned, grant in (
            ("shop-web", True, "capability:ALL"),
            ("public", True, "tag:public"),
            ("shop-new", False, "image:shop-new"),
        ):
            with pytest.raises(Forbidden, match=grant):
                await images.check_image_allowed(ImageUse(name, (BLOG_IMAGE,), is_pinned), None)


async def test_an_outdated_label_does_not_give_a_build_the_name_of_another_image(tmp_path):
    async with world_in(tmp_path) as world:
        await world.ok(world.admin, "POST", world.update(), spec(change=container(Labels={IMAGE_ID_LABEL: BLOG_IMAGE})))
        await world.gate.images("ci").check_image_allowed(ImageUse(PUBLIC, (BLOG_IMAGE,), is_pinned=False), None)
        with pytest.raises(Forbidden, match="a digest as the name of a build"):
            await world.gate.images("ci").check_image_allowed(ImageUse(PUBLIC, (BLOG_IMAGE,), is_pinned=True), None)


async def test_the_approval_of_a_registry_expires_and_belongs_to_one_certificate(tmp_path, monkeypatch):
    async with world_in(tmp_path) as world:
        images, by_digest = world.gate.images("ci"), parse_name(f"private:1@{BLOG_IMAGE}")
        assert not await images.is_in_registry(by_digest, None)
        assert await images.is_in_registry(parse_name("private:1"), AuthConfig(username="ci"))
        assert [await images.is_in_registry(name, None) for name in (by_digest, parse_name("private:2"))] == [
            True,
            False,
        ]
        await world.manager.access.revoke("ci")
        await world.manager.access.add("ci", ClientBody(role="stack", stack="shop", request=new_key()[1], address="m"))
        assert not await world.gate.images("ci").is_in_registry(by_digest, None)
        monkeypatch.setattr("daemon.access.stack.images.VERIFIED_S", 0)
        assert not await images.is_in_registry(by_digest, None)


async def test_a_registry_needs_its_grant_also_for_an_image_that_the_stack_has(tmp_path):
    async with world_in(tmp_path) as world:
        await world.ok(world.admin, "POST", world.update(), spec(change=container(Image=f"a.test/{PUBLIC}")))
        assert (await world.gate.required_grants("shop")).grants == {"shop_web": ["registry:a.test"]}
        changed = spec(change=container(Image=f"a.test/{PUBLIC}", Env=["A=1"]))
        await world.refuses("POST", world.update(), changed, saying="shoal access allow ci registry:a.test")
        await world.allow("registry:a.test")
        await world.ok(world.ci, "POST", world.update(), changed)


async def test_a_login_reaches_only_tasks_of_its_registry(tmp_path):
    async with world_in(tmp_path) as world:
        login = base64.b64encode(b'{"username": "ann", "password": "p"}').decode()

        async def login_of_task(client, image, query="", **headers):
            """Of the task that an update creates."""
            store = world.manager.store
            service_id = store.view().service_named("shop_web").id
            earlier = {task.id for task in store.view().tasks_of_service(service_id)}
            change = container(Image=image) | {"Mode": {"Replicated": {"Replicas": 1}}}
            await world.ok(client, "POST", world.update() + query, spec(change=change), **headers)

            def created():
                return [task for task in store.view().tasks_of_service(service_id) if task.id not in earlier]

            await eventually(created)
            assert created()[0].spec.container_spec.image == image
            return created()[0].registry_auth

        await world.allow("registry:a.test", "registry:c.test")
        assert await login_of_task(world.ci, f"a.test/{PUBLIC}") == ""
        assert await login_of_task(world.admin, "b.test/app", X_Registry_Auth=login) == login
        assert await login_of_task(world.admin, f"a.test/{PUBLIC}", "&rollback=previous") == ""
        assert await login_of_task(world.ci, f"c.test/{PUBLIC}") == ""
        other = base64.b64encode(b'{"username": "ann", "password": "q"}').decode()
        assert await login_of_task(world.admin, "c.test/app", X_Registry_Auth=other) == other
        assert await login_of_task(world.admin, "b.test/other") == login


async def test_the_name_of_a_service_leads_to_no_other_data(tmp_path):
    async with world_in(tmp_path) as world:
        volume, directory = (
            mount(Source="{{ .Service.Name }}_data"),
            mount(Type="bind", Source="/srv/{{.Service.Name}}"),
        )
        await world.ok(world.ci, "POST", world.update(), spec(change=volume))
        await world.ok(world.admin, "POST", world.update(), spec(change=directory))
        assert (await world.gate.required_grants("shop")).grants == {"shop_web": ["bind:/srv/shop_web"]}
        await world.refuses("POST", "/services/create", spec("shop_eu", volume), saying="volume:shop_eu_data")
        device = mount(VolumeOptions={"DriverConfig": {"Options": {"device": "/srv/{{.Service.Name}}"}}})
        await world.refuses("POST", "/services/create", spec("shop_eu", device), saying="device=/srv/shop_eu")
        await world.ok(world.ci, "POST", "/services/create", spec("shop_bound"))
        unnamed = spec(change=mount(Source="{{.Service.Name}}") | {"Name": ""})
        await world.refuses("POST", world.update("shop_bound"), unnamed, saying="shop_bound:device=/srv")
        await world.ok(world.ci, "POST", world.update("shop_bound"), spec(change={"Name": ""}))


async def test_a_build_cannot_take_the_name_that_another_stack_or_a_privileged_rollback_runs(tmp_path):
    async with world_in(tmp_path) as world:
        await world.allow("tag:acme/*")
        for name, fields in (
            ("blog_web", {"Image": "acme/app:1"}),
            ("shop_eu_web", {"Image": f"acme/fixed@{BLOG_IMAGE}"}),
            ("shop_web", {"Image": "shop-old", "CapabilityAdd": ["ALL"]}),
            ("shop_web", {"Image": "shop-new"}),
        ):
            await world.ok(world.admin, "POST", world.update(name), spec(name, container(**fields)))
        images = world.gate.images("ci")
        for name in ("acme/app:1", "shop-old", f"acme/fixed@{BLOG_IMAGE}"):
            with pytest.raises(Forbidden, match=r"equals root|a digest"):
                images.scope.require("the build", images.naming_needs(parse_name(name)))
        for name in ("acme/app:staging", "acme/fixed", "shop-new"):
            images.scope.require("the build", images.naming_needs(parse_name(name)))


async def test_no_node_replaces_a_new_pin_by_its_own_build(tmp_path):
    async with world_in(tmp_path) as world:
        await world.allow("image:blog-web")
        await world.ok(world.ci, "POST", world.update(), spec(change=container(Image="blog-web")))
        pinned = with_pin(world.manager.store.view().service_named("shop_web").spec, PinnedImage(id=BLOG_IMAGE))
        scoped = await world.gate._scope_operation("ci", ops.CreateService(spec=pinned))
        assert msgspec.msgpack.decode(scoped.arguments, type=ops.CreateService).spec.task_template.pinned_image.exact


async def test_the_settings_of_a_granted_dns_provider_cannot_be_replaced(tmp_path):
    async with world_in(tmp_path) as world:
        await world.allow("label:shoal.http.tls=dns:shop_dns")
        await world.refuses("POST", "/secrets/create", named_spec("shop_dns") | {"Data": "eA=="}, saying="DNS provider")
        await world.ok(world.ci, "POST", "/secrets/create", named_spec("shop_other") | {"Data": "eA=="})


def with_retention(keep, name="shop_web", argument="a"):
    labels = {
        "shoal.backup": "@daily",
        "shoal.backup.repository": "s3:a.test/b",
        "shoal.backup.secret": "shop_file",
    }
    labels |= {"shoal.backup.keep": keep} if keep else {}
    change = deep_merge(mount(Source=f"{name}_data"), container(Args=[argument]))
    return spec(name, change | {"Labels": labels})


async def test_only_another_retention_needs_a_grant(tmp_path):
    async with world_in(tmp_path) as world:
        await world.allow("label:shoal.backup.repository=s3:a.test/b")
        await world.ok(world.admin, "POST", world.update(), with_retention("daily=7"))
        await world.ok(world.ci, "POST", world.update(), with_retention("daily=7", argument="b"))
        grant = "label:shoal.backup.keep=last=1"
        await world.refuses("POST", world.update(), with_retention("last=1"), saying=grant)
        await world.refuses("POST", "/services/create", with_retention("last=1", "shop_db"), saying=grant)
        await world.ok(world.ci, "POST", world.update(), with_retention(""))
        await world.refuses("POST", world.update(), with_retention("daily=7"), saying="keep=daily=7")
        await world.allow(grant)
        await world.ok(world.ci, "POST", world.update(), with_retention("last=1"))


async def test_an_earlier_retention_does_not_lock_a_certificate_out(tmp_path):
    async with world_in(tmp_path) as world:
        await world.allow("label:shoal.backup.repository=s3:a.test/b")
        await world.ok(world.admin, "POST", world.update(), with_retention("daily=7"))
        earlier = world.manager.store.view().service_named("shop_web").spec
        await world.ok(world.admin, "POST", world.update(), with_retention("daily=30"))
        owner = Ownership.of_client(world.manager.store.view(), "ci")
        assert owner.scope.allows(needs_of_tasks(owner, [earlier])), "its tasks may still run"
        await world.refuses("POST", world.update(), with_retention("daily=7"), saying="keep=daily=7")


async def test_a_removed_service_returns_only_with_its_last_retention(tmp_path):
    async with world_in(tmp_path) as world:
        await world.allow("label:shoal.backup.repository=s3:a.test/b")
        for keep in ("last=1", "daily=30"):
            revision = {"Token": "t", "Data": {}, "Services": [with_retention(keep)]}
            await world.ok(world.admin, "POST", "/swarm/stacks/shop/revisions", revision)
            await world.ok(world.admin, "POST", world.update(), with_retention(keep))
            await world.ok(world.admin, "POST", "/swarm/stacks/shop/result", {"Token": "t", "Result": "succeeded"})
        await world.ok(world.ci, "DELETE", "/services/shop_web")
        await world.refuses("POST", "/services/create", with_retention("last=1"), saying="keep=last=1")
        await world.ok(world.ci, "POST", "/services/create", with_retention("daily=30"))


async def test_a_failed_deployment_may_restore_the_retention_that_it_has_dropped(tmp_path):
    async with world_in(tmp_path) as world:
        await world.allow("label:shoal.backup.repository=s3:a.test/b")
        await world.ok(world.admin, "POST", world.update(), with_retention("daily=7"))
        revision = {"Token": "t", "Data": {}, "Services": [with_retention("")], "Verdict": {"Atomic": True}}
        await world.ok(world.ci, "POST", "/swarm/stacks/shop/revisions", revision)
        await world.ok(world.ci, "POST", world.update(), with_retention(""))
        await world.refuses("POST", world.update(), with_retention("last=1"), saying="keep=last=1")
        await world.ok(world.ci, "POST", world.update(), with_retention("daily=7"))
        await world.ok(world.ci, "POST", world.update(), with_retention(""))
        await world.ok(world.ci, "POST", "/swarm/stacks/shop/result", {"Token": "t", "Result": "succeeded"})
        await world.refuses("POST", world.update(), with_retention("daily=7"), saying="keep=daily=7")


async def test_a_pattern_gives_no_wildcard_route(tmp_path):
    async with world_in(tmp_path) as world:
        await world.allow("host:*.example.com")
        wildcard = spec(change=deep_merge(site("*.example.com"), {"Labels": {"shoal.http.tls": "internal"}}))
        await world.refuses("POST", world.update(), wildcard, saying="shared-host:*.example.com")
        await world.allow("shared-host:*.example.com")
        await world.ok(world.ci, "POST", world.update(), wildcard)


async def test_a_revision_gives_no_alias(tmp_path):
    def attached(*aliases):
        return {"TaskTemplate": {"Networks": [{"Target": network, "Aliases": [alias]} for alias in aliases]}}

    async with world_in(tmp_path) as world:
        network = world.manager.store.view().network_named("shop_net").id
        await world.ok(world.ci, "POST", world.update(), spec(change=attached("web")))
        await world.ok(world.admin, "POST", world.update("blog_web"), spec("blog_web", attached("monitor")))
        revision = {"Token": "t", "Services": [spec(change=attached("web", "blog_db"))]}
        await world.refuses("POST", "/swarm/stacks/shop/revisions", revision, saying="alias:shop_net:blog_db")
        await world.refuses("POST", world.update(), spec(change=attached("blog_db")), saying="alias:shop_net:blog_db")
        await world.ok(
            world.ci, "POST", world.update(), spec(change=deep_merge(attached("web"), container(Args=["new"])))
        )


async def test_a_privileged_task_of_an_unfinished_update_protects_its_service(tmp_path):
    async with world_in(tmp_path) as world:
        slow = {"Mode": {"Replicated": {"Replicas": 3}}, "UpdateConfig": {"Parallelism": 1, "Delay": 10**15}}
        await world.ok(world.admin, "POST", world.update(), spec(change=slow | container(CapabilityAdd=["ALL"])))
        view = world.manager.store.view
        await eventually(lambda: [task.status.state for task in view().all(Task)] == [TaskState.RUNNING] * 3)
        await world.ok(world.admin, "POST", world.update(), spec(change=slow))
        await world.refuses("POST", world.update(), spec(change=slow | container(Args=["a"])), saying="capability:ALL")
        rolling_back = deep_merge(slow, {"UpdateConfig": {"FailureAction": "rollback"}})
        await world.refuses("POST", world.update(), spec(change=rolling_back), saying="capability:ALL")


async def test_a_new_secret_is_no_earlier_version_of_another(tmp_path):
    async with world_in(tmp_path) as world:
        data = {"Data": "eA=="}
        await world.ok(world.admin, "POST", "/secrets/create", {"Name": "shop_backup.1"} | data)
        for name, grant in (("shop_backup.0", "secret:shop_backup.1"), ("shop_0", "name:shop")):
            await world.refuses("POST", "/secrets/create", named_spec(name) | data, saying=grant)
        await world.ok(world.ci, "POST", "/secrets/create", named_spec("shop_file.2") | data)


async def test_a_new_secret_does_not_replace_that_of_a_privileged_service(tmp_path):
    async with world_in(tmp_path) as world:
        data = {"Data": "eA=="}
        await world.ok(world.admin, "POST", "/secrets/create", {"Name": "key"} | data)
        privileged = container(CapabilityAdd=["ALL"]) | {"Labels": {"shoal.env.A": "key"}}
        await world.ok(world.admin, "POST", world.update(), spec(change=privileged))
        await world.refuses("POST", "/secrets/create", named_spec("shop_key") | data, saying="capability:ALL")
        await world.ok(world.admin, "POST", "/secrets/create", {"Name": "eu_key"} | data)
        await world.ok(world.admin, "POST", world.update(), spec(change={"Labels": {"shoal.env.A": "eu_key"}}))
        owner = Ownership(world.manager.store.view(), Scope("eu", "shop_eu"))
        secret = DependencySpec(name="shop_eu_key", labels=named_spec("shop_eu_key")["Labels"], data=b"x")
        with pytest.raises(Forbidden, match="security:files-of=shop_web"):
            check_new_dependency(owner, "secret", secret)


async def test_a_long_invalid_name_does_not_hang_the_manager(tmp_path):
    async with world_in(tmp_path) as world:
        assert (await world.ci("POST", "/services/create", spec(f"shop_{'a' * 57}!")))[0] == 400


async def test_a_build_key_stays_only_with_its_image(tmp_path):
    async with world_in(tmp_path) as world:
        keyed = spec(change={"Labels": {BUILD_KEY: "k"}})
        await world.ok(world.admin, "POST", world.update(), keyed)
        for change, key in ((container(Args=["new"]), "k"), (container(Image=f"other/{PUBLIC}"), None)):
            await world.ok(world.ci, "POST", world.update(), deep_merge(keyed, change))
            assert world.manager.store.view().service_named("shop_web").spec.labels.get(BUILD_KEY) == key


async def test_no_update_can_roll_back_to_a_host_name_without_a_grant(tmp_path):
    async with world_in(tmp_path) as world:
        await world.ok(world.admin, "POST", world.update(), spec(change=site("www.example.com", "/shop")))
        rolling_back = spec(change={"UpdateConfig": {"FailureAction": "rollback"}})
        await world.refuses("POST", world.update(), rolling_back, saying="host:www.example.com")
        await world.ok(world.ci, "POST", world.update(), spec())


async def test_raw_sockets_need_a_grant(tmp_path):
    async with world_in(tmp_path) as world:
        raw = container(CapabilityAdd=["cap_net_raw"])
        await world.refuses("POST", world.update(), spec(change=raw), saying="capability:NET_RAW")
        await world.ok(world.admin, "POST", "/services/create", spec("shop_raw", raw))
        await world.manager.execute(ops.RevokeClient(name="ci"))
        view = world.manager.store.view()
        for name, dropped in (("shop_web", ["NET_RAW"]), ("shop_raw", []), ("blog_web", [])):
            stored = view.service_named(name).spec
            task = Task(id="t", spec=stored.task_template, labels=stored.labels)
            assert confine_task(view, task).spec.container_spec.capability_drop == dropped


async def test_the_templates_of_a_spec_share_their_limits(tmp_path):
    async with world_in(tmp_path) as world:
        await world.allow("resource:templates")
        for count, status in ((1, 200), (2, 400)):
            slow = container(Env=["A={{range 200000}}{{end}}"] * count)
            assert (await world.ci("POST", world.update(), spec(change=slow)))[0] == status
        assert (await world.ci("POST", world.update(), spec(change=container(Hostname='{{slice "é" 0 1}}'))))[0] == 400


async def test_a_volume_that_only_its_node_knows_as_foreign_protects_its_service(tmp_path):
    async with world_in(tmp_path) as world:
        await world.ok(world.admin, "POST", world.update(), spec(change=mount(Source="shop_test_data")))
        await world.refuses("POST", world.update(), spec(), saying="volume:shop_test_data")
        await world.refuses("DELETE", "/services/shop_web", saying="volume:shop_test_data")


async def test_a_refusal_confirms_no_guess_of_another_stacks_password(tmp_path):
    async with world_in(tmp_path) as world:
        guesses = [spec("blog_web", deep_merge(mount(Source="shop_old_data"), container(Env=[f"P={p}"]))) for p in "ab"]
        await world.ok(world.admin, "POST", world.update("blog_web"), guesses[0])
        for guess in guesses:
            await world.refuses("POST", "/services/create", guess, saying="no grant allows the stack blog")


async def test_a_revision_is_valid_and_has_no_name_that_a_later_secret_could_take(tmp_path):
    def revision(change):
        return "POST", "/swarm/stacks/shop/revisions", {"Token": "t", "Data": {}, "Services": [spec(change=change)]}

    async with world_in(tmp_path) as world:
        await world.refuses(*revision({"Labels": {"shoal.env.A": "file"}}), saying="name:file")
        assert (await world.ci(*revision({"TaskTemplate": {"Placement": {"Constraints": ["x"]}}})))[0] == 400
        await world.ok(world.ci, *revision({"Labels": {"shoal.env.A": "shop_file"}}))


async def test_a_network_cannot_fill_the_messages_to_nodes(tmp_path):
    async with world_in(tmp_path) as world:
        large = {"Driver": "overlay", "Labels": {"a": "x" * 300_000}}
        await world.ok(world.ci, "POST", "/networks/create", deep_merge(named_spec("shop_a"), large))
        await world.refuses(
            "POST", "/networks/create", deep_merge(named_spec("shop_b"), large), saying="resource:networks"
        )


async def test_a_host_name_that_a_pattern_has_taken_is_not_shared_unnoticed(tmp_path):
    async with world_in(tmp_path) as world:

        async def deploy(name, *route):
            return await world.admin("POST", world.update(name), spec(name, site(*route)))

        await world.allow("host:*.example.com", "host:shop.example.com")
        await world.ok(world.ci, "POST", world.update(), spec(change=site("a.example.com,shop.example.com", "/login")))
        status, _, response = await deploy("blog_web", "a.example.com")
        assert (status, response["message"].split()[-1]) == (409, "shared-host:a.example.com")
        assert (await deploy("blog_web", "shop.example.com", "/blog"))[0] == 200

        await world.ok(world.ci, "POST", world.update(), spec())
        assert (await deploy("blog_web", "a.example.com"))[0] == 200
        assert (await world.admin("POST", f"{world.update()}&rollback=previous", spec()))[0] == 409
        await world.allow("shared-host:a.example.com")
        await world.ok(world.admin, "POST", f"{world.update()}&rollback=previous", spec())


async def test_a_paused_update_is_not_resumed_into_a_rollback_beyond_the_grants(tmp_path):
    async with world_in(tmp_path) as world:
        await world.ok(world.admin, "POST", world.update(), spec(change=container(CapabilityAdd=["ALL"])))
        wanted = spec(change={"Labels": {"shoal.stop-delay": "1s"}, "UpdateConfig": {"FailureAction": "rollback"}})
        await world.ok(world.admin, "POST", world.update(), wanted)
        await world.ok(world.ci, "POST", world.update(), wanted)

        def pause(batch):
            status = UpdateStatus(state="rollback_paused", started_at=1)
            batch.put(msgspec.structs.replace(batch.view.service_named("shop_web"), update_status=status))

        await world.manager.store.update(Component.CONTROL_API, pause)
        await world.refuses("POST", world.update(), wanted, saying="capability:ALL")


async def test_a_plan_does_not_touch_another_stacks_service(tmp_path):
    async with world_in(tmp_path) as world:
        change = {"Kind": "services", "Verb": "update", "Ref": "blog_web", "Body": spec("blog_web")}
        await world.refuses("POST", "/swarm/plan", {"Changes": [change]})


async def test_a_spec_that_would_stall_the_leader_needs_a_grant(tmp_path):
    def routes(hosts, paths):
        return site(",".join(f"h{n}.example.com" for n in range(hosts)), ",".join(f"/p{n}" for n in range(paths)))

    async with world_in(tmp_path) as world:
        await world.allow("host:*.example.com")
        for harmless, expensive, grant in (
            (
                container(Hostname="a-{{.Task.Slot}}"),
                container(Hostname="{{range .Service.Labels}}a{{end}}"),
                "templates",
            ),
            (mount(Source="shop_a{{.Task.Slot}}"), mount(Source="shop_a" + "{{.Task.Slot}}" * 99), "templates"),
            (routes(20, 20), routes(50, 20), "routes"),
        ):
            await world.ok(world.ci, "POST", world.update(), spec(change=harmless))
            await world.refuses("POST", world.update(), spec(change=expensive), saying=f"resource:{grant}")


async def test_a_stacks_history_does_not_displace_that_of_others(tmp_path, monkeypatch):
    async def deploy(client, stack, size):
        path, token = f"/swarm/stacks/{stack}", {"Token": "t"}
        await world.ok(client, "POST", f"{path}/lock", token | {"Holder": "ci"})
        wanted = spec(f"{stack}_web", container(Args=["x" * size]))
        await world.ok(client, "POST", f"{path}/revisions", token | {"Data": {}, "Services": [wanted]})
        await world.ok(client, "POST", f"{path}/result", token | {"Result": "failed"})
        await world.manager.execute(ops.UnlockStack(stack=stack, token="t"))

    monkeypatch.setattr(history, "TOTAL_BYTES_MAX", 20_000)
    async with world_in(tmp_path) as world:
        for client, stack, size in [(world.admin, "blog", 1)] * 3 + [(world.ci, "shop", 30_000)] * 3:
            await deploy(client, stack, size)
        await world.manager.execute(ops.RevokeClient(name="ci"))
        await deploy(world.admin, "blog", 1)
        assert [len(history.revisions_of_stack(world.manager.store.view(), stack)) for stack in ("blog", "shop")] == [
            5,
            2,
        ]


async def test_a_host_name_stays_claimed_for_a_rollback(tmp_path):
    async with world_in(tmp_path) as world:
        await world.allow("host:*.example.com")
        await world.ok(world.ci, "POST", world.update(), spec(change=site("a.example.com", "/login")))
        await world.ok(world.ci, "POST", world.update(), spec(change={"UpdateConfig": {"FailureAction": "rollback"}}))
        for host, status in (("a", 409), ("b", 200), ("c", 200)):
            wanted = spec("blog_web", site(f"{host}.example.com"))
            assert (await world.admin("POST", world.update("blog_web"), wanted))[0] == status
        restarted = {"UpdateConfig": {"FailureAction": "rollback"}, "TaskTemplate": {"ForceUpdate": 1}}
        await world.ok(world.admin, "POST", world.update(), spec(change=restarted))
        await world.ok(world.admin, "POST", "/services/create", spec("blog_new", site("a.example.com")))
        await world.refuses("POST", world.update(), spec(change=site("b.example.com")))
        await world.allow("host:b.example.com")
        await world.ok(world.ci, "POST", world.update(), spec(change=site("b.example.com")))


async def test_a_new_project_path_needs_its_grant(tmp_path):
    async with world_in(tmp_path) as world:
        mounting = spec(change=mount(Type="bind", Source="/srv/a"))
        await world.ok(world.admin, "POST", world.update(), mounting)
        unrecorded = {"Spec": mounting, "ProjectPaths": ["/srv/a"]}
        plan, claim = "/swarm/stacks/shop/data-plan", {"Services": [{**unrecorded, "HomePaths": []}]}

        def check(body):
            owner = Ownership.of_client(world.manager.store.view(), "ci")
            check_data_request(owner, "shop", msgspec.convert(body, DataRequest))

        check({"Services": [{"Spec": mounting}]})
        check({"Services": [unrecorded]})
        await world.refuses("POST", plan, claim)
        await world.allow("bind:/srv/a")
        check(claim)
