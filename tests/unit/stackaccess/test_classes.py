"""Every route, field and label has a class for the certificates of stacks, and each restriction holds on every path."""

import json
import re

import pytest
from msgspec import inspect

from api.errors import Forbidden
from api.rules.access.grants import Scope
from api.rules.labels import httplabels, runoptions
from api.server.access.routes import ADMINS, AUDITED, READERS
from api.server.http import Route, reply
from api.types.build import BuildRequest
from api.types.container import Ulimit
from api.types.dataplan import DataRequest, DataService
from api.types.firewall import FilteredPort, NodeFirewall
from api.types.labels import STACK_LABEL
from api.types.objects import Service, Task
from api.types.secret import DependencySpec, SecretBody
from api.types.stacks import RevisionBody
from api.types.swarm import IMAGE_ID_LABEL, NetworkSpec, PinnedImage, ServiceSpec
from daemon.access.stack import routes
from manager.access.stack import labels
from manager.access.stack.fields import FIELDS, Fields
from manager.labels import names
from tests.unit.stackaccess.world import BLOG_IMAGE, PUBLIC, container, deep_merge, named_spec, spec, world_in
from worker.engine.builder import scope as builds

pytestmark = pytest.mark.virtual_time


def task(**fields):
    return {"TaskTemplate": fields}


def mount(**fields):
    return container(Mounts=[{"Type": "volume", "Source": "shop_data", "Target": "/data"} | fields])


def file(kind, name, identifier="new", **more):
    return container(**{f"{kind}s": [{f"{kind}Name": name, f"{kind}ID": identifier, "File": {"Name": "f"}} | more]})


GRANTED = ("bind:/srv/shop", "network:shop_eu_net", "host:*.example.com")
BIND = {"Type": "bind", "Source": "/srv/shop"}
SERVICES = {
    "ServiceSpec.name": [{"Name": name} for name in ("blog_web", "blog_new", "shop_eu_new", "shop_EU_new", "shopping")],
    "ServiceSpec.labels": [{"Labels": {STACK_LABEL: "blog"}}, {"Labels": {"Traefik.enable": "true"}}],
    "ServiceSpec.task_template": [task(Networks=[{"Target": "shop_eu_net"}], ContainerSpec={"Hostname": "db"})],
    "ServiceSpec.networks": [{"Networks": ["blog_net"]}, {"Networks": [{"Target": "host"}]}],
    "TaskSpec.log_driver": [
        task(LogDriver={"Name": "syslog"}),
        task(LogDriver={"Options": {"tag": "{{json .Config}}"}}),
        task(LogDriver={"Options": {"syslog-address": "a"}}),
    ],
    "TaskSpec.pinned_image": [container(Labels={IMAGE_ID_LABEL: BLOG_IMAGE})],
    "ContainerSpec.image": [
        container(Image=image) for image in ("blog-web", "public", BLOG_IMAGE, BLOG_IMAGE[7:19], f"other.test/{PUBLIC}")
    ],
    "ContainerSpec.labels": [container(Labels={STACK_LABEL: "blog"}), container(Labels={"shoal.selftest": "1"})],
    "ContainerSpec.sysctls": [container(Sysctls={"net.ipv4.ip_forward": "1"})],
    "ContainerSpec.capability_add": [container(CapabilityAdd=["CAP_SYS_ADMIN"]), container(CapabilityAdd=["all"])],
    "ContainerSpec.oom_score_adj": [container(OomScoreAdj=-1)],
    "ContainerSpec.secret_env": [container(SecretEnv={"A": "blog_file"})],
    "Mount.type": [mount(Type="image"), *(mount(Type="bind", Source=f"/srv/shop{end}") for end in ("2", "/a/../."))],
    "Mount.source": [
        mount(Source=name) for name in ("blog_data", "shop_eu_data", "shop_{{.Service.Labels.a}}", "shop_{{.Task.ID}}")
    ],
    "Mount.volume_options": [mount(VolumeOptions={"DriverConfig": {"Name": "nfs"}})],
    "VolumeOptions.driver_config": [mount(VolumeOptions={"DriverConfig": {"Options": {"o": "bind", "device": "/a"}}})],
    "VolumeOptions.labels": [mount(VolumeOptions={"Labels": {"shoal.volumes.old-copy-of": "blog_data"}})],
    "BindOptions.propagation": [mount(**BIND, BindOptions={"Propagation": "rshared"})],
    "BindOptions.read_only_non_recursive": [mount(**BIND, ReadOnly=True, BindOptions={"ReadOnlyNonRecursive": True})],
    "SeccompOptions.mode": [container(Privileges={"Seccomp": {"Mode": "unconfined"}})],
    "SeccompOptions.profile": [container(Privileges={"Seccomp": {"Profile": "e30="}})],
    "AppArmorOptions.mode": [container(Privileges={"AppArmor": {"Mode": "disabled"}})],
    "Ulimit.name": [container(Ulimits=[{"Name": "rtprio", "Soft": 9, "Hard": 9}])],
    "SecretReference.secret_id": [file("Secret", "shop_file", "BLOG-secret")],
    "SecretReference.secret_name": [file("Secret", "blog_file", "BLOG-secret"), file("Secret", "shop_eu_later")],
    "ConfigReference.config_id": [file("Config", "shop_file", "BLOG-config")],
    "ConfigReference.config_name": [file("Config", "blog_file", "BLOG-config")],
    "ConfigReference.runtime": [file("Config", "shop_file", Runtime={"a": "b"})],
    "Resources.generic_resources": [
        task(Resources={"Reservations": {"GenericResources": [{"DiscreteResourceSpec": {"Kind": "g", "Value": 1}}]}})
    ],
    "NetworkAttachmentConfig.target": [task(Networks=[{"Target": name}]) for name in ("blog_net", "host", "ingress")],
    "NetworkAttachmentConfig.aliases": [task(Networks=[{"Target": "shop_eu_net", "Aliases": ["db"]}])],
    "NetworkAttachmentConfig.driver_opts": [task(Networks=[{"Target": "shop_net", "DriverOpts": {"a": "b"}}])],
    "EndpointSpec.ports": [{"EndpointSpec": {"Ports": [{"TargetPort": 80, "PublishedPort": n}]}} for n in (0, 81)],
}
NETWORKS = {
    "NetworkSpec.name": [{"Name": "shop_eu_new"}],
    "NetworkSpec.labels": [{"Labels": {STACK_LABEL: "blog"}}, {"Labels": {"com.docker.swarm.internal": "true"}}],
    "NetworkSpec.driver_configuration": [{"Options": {"com.docker.network.driver.overlay.vxlanid_list": "5000"}}],
    "NetworkSpec.ingress": [{"Ingress": True}],
    "NetworkSpec.of_nodes": [{"Driver": "macvlan", "Scope": "swarm"}],
    "NetworkSpec.config_from": [{"Driver": "macvlan", "Scope": "swarm", "ConfigFrom": {"Network": "lan"}}],
    "IPAMOptions.driver": [{"IPAM": {"Driver": "plugin"}}],
    "IPAMPool.subnet": [{"IPAM": {"Config": [{"Subnet": "10.9.0.0/24"}]}}],
}
FILES = {
    "DependencySpec.name": [{"Name": "blog_new"}],
    "DependencySpec.labels": [{"Labels": {"shoal.follow": "blog_file"}}, {"Labels": {"shoal.stack.file": "blog"}}],
    "SecretBody.name": [{"Name": "shop_eu_new"}],
    "SecretBody.labels": [{"Labels": {STACK_LABEL: "blog"}}, {"Labels": {"com.docker.stack.source": "blog_file"}}],
}
LABELS = {
    "after": "blog_web",
    "backup.binds": "/data",
    "backup.keep": "last=1",
    "backup.repository": "/srv/backups",
    "backup.secret": "blog_file",
    "env.A": "eu_file",
    "follow": "true",
    "http.basic-auth": "secret:blog_file",
    "http.forward-auth": "service:blog_web/",
    "http.host": "shop.example.com, a.b.example.com",
    "http.maintenance-page": "config:blog_file",
    "http.route.a.host": "example.org",
    "http.route.a.tls": "dns:blog_file",
    "http.tls": "secret:BLOG_FILE",
    "run.cgroup-parent": "a",
    "run.device-cgroup-rules": "c 1:3 r",
    "run.devices": "/dev/null",
    "run.ipc": "host",
    "run.pid": "host",
    "run.privileged": "true",
    "run.security-opt": "seccomp=unconfined",
    "take-ports": "22",
}
BUILDS = {
    "service_caches": [{"url": "a"}],
    "cgroup_parent": "a",
    "network_mode": "host",
    "ulimits": [Ulimit(name="rtprio", soft=9, hard=9)],
}


def structs_below(kind):
    if isinstance(kind, inspect.StructType):
        yield kind.cls
        for field in kind.fields:
            if field.name != "generic_resources":  # any value needs the grant
                yield from structs_below(field.type)
    for name in ("type", "item_type", "value_type"):
        if hasattr(kind, name):
            yield from structs_below(getattr(kind, name))
    for part in getattr(kind, "types", ()):
        yield from structs_below(part)


def test_every_field_of_a_spec_has_a_class_and_each_rule_a_violation():
    specs = inspect.multi_type_info([ServiceSpec, NetworkSpec, DependencySpec, SecretBody])
    for struct in {struct for kind in specs for struct in structs_below(kind)} - {PinnedImage}:  # no client sets that
        fields = FIELDS.get(struct, Fields(""))
        assert sorted([*fields.free, *fields.rules]) == sorted(struct.__struct_fields__), (
            "see manager/access/stack/fields.py"
        )
    restricted = {f"{struct.__name__}.{name}" for struct, fields in FIELDS.items() for name in fields.rules}
    assert restricted == {*SERVICES, *NETWORKS, *FILES}


def test_every_label_is_free_or_has_a_violation():
    known = {*names.NAMES, names.FOLLOW, *names.FAMILIES, *(runoptions.PREFIX + name for name in runoptions._OPTIONS)}
    known -= {runoptions.PREFIX, httplabels.ROUTE}
    restricted = set(map(labels.key_of, LABELS))
    assert sorted(map(labels.key_of, known)) == sorted([*labels.FREE, *restricted]), (
        "see api/rules/access/labelgrants.py"
    )
    assert restricted >= labels.NAMING


def test_every_field_of_a_build_has_a_class():
    """tests/e2e/cluster/test_stack_certificate.py has violations for those that are checked at their use."""
    assert sorted([*builds.FREE, *builds.AT_USE, *builds.GRANTS]) == sorted(BuildRequest.__struct_fields__)
    builds.check_request(Scope("ci", "shop"), BuildRequest(network_mode="none"))
    for name in builds.GRANTS:
        with pytest.raises(Forbidden, match="shoal access allow ci "):
            builds.check_request(Scope("ci", "shop"), BuildRequest(**{name: BUILDS[name]}))


async def refuses_in_plan(world, kind, verb, body, ref=""):
    change = {"Kind": kind, "Verb": verb, "Ref": ref, "Body": body}
    (result,) = await world.ok(world.ci, "POST", "/swarm/plan", {"Changes": [change]})
    assert "access denied" in result["Error"], change


async def test_each_violation_of_a_service_is_refused_on_every_path(tmp_path):
    route = {"shoal.http.host": "shop.example.com", "shoal.http.port": "80", "shoal.http.tls": "off"}
    changes = [(field, change) for field, some in SERVICES.items() for change in some]
    changes += [(name, {"Labels": route | {f"shoal.{name}": value}}) for name, value in LABELS.items()]
    async with world_in(tmp_path) as world:
        await world.allow(*GRANTED)
        harmless = deep_merge(deep_merge({"Labels": route}, mount(**BIND)), task(Networks=[{"Target": "shop_eu_net"}]))
        await world.ok(world.ci, "POST", world.update(), spec(change=harmless))
        view, rollbacks = world.manager.store.view(), 0
        for field, template in changes:
            text = re.sub(
                r"BLOG-(\w+)", lambda kind: view.dependency_named(kind[1], "blog_file").id, json.dumps(template)
            )
            new, changed = spec("shop_new", json.loads(text)), spec("shop_web", json.loads(text))
            await world.refuses("POST", "/services/create", new)
            await refuses_in_plan(world, "services", "create", new)
            await world.refuses("POST", "/swarm/stacks/shop/revisions", {"Token": "t", "Services": [new]})
            if "image" not in field:  # a plan of data uses none
                await world.refuses("POST", "/swarm/stacks/shop/data-plan", {"Services": [{"Spec": new}]})
            if field in ("ServiceSpec.name", "ContainerSpec.secret_env"):  # an update changes neither
                continue
            await world.refuses("POST", world.update(), changed)
            await refuses_in_plan(world, "services", "update", changed, "shop_web")
            # An image that an administrator has given to the stack is its own.
            if "image" not in field and (await world.admin("POST", world.update(), changed))[0] == 200:
                await world.refuses("POST", "/services/shop_web/promote")
                await world.ok(world.admin, "POST", world.update(), spec())
                await world.refuses("POST", f"{world.update()}&rollback=previous", spec())
                await world.ok(world.ci, "POST", world.update(), spec(change=harmless))
                rollbacks += 1
        assert rollbacks > len(changes) / 2


async def test_each_scope_violation_of_a_non_service_object_is_refused_on_every_route(tmp_path):
    async with world_in(tmp_path) as world:
        for kind, violations in (("networks", NETWORKS), ("secrets", FILES), ("configs", FILES)):
            content = {"Driver": "overlay"} if kind == "networks" else {"Data": "eA=="}
            for change in (change for some in violations.values() for change in some):
                body = deep_merge(named_spec("shop_new") | content, change)
                await world.refuses("POST", f"/{kind}/create", body)
                await refuses_in_plan(world, kind, "create", body)
                if kind != "networks" and "Labels" in change:
                    version = (await world.ok(world.ci, "GET", f"/{kind}/shop_file"))["Version"]["Index"]
                    body = deep_merge(named_spec("shop_file"), change)
                    await world.refuses("POST", f"/{kind}/shop_file/update?version={version}", body)
                    await refuses_in_plan(world, kind, "update", body, "shop_file")


async def test_every_field_of_a_revision_and_a_data_plan_has_a_class(tmp_path):
    free = {"Token", "Commit", "RollbackTo", "IsRestore", "AllowEmpty", "AllowEmptyVolumes", "ExternalVolumes"}
    free |= {"AllowClosedPorts", "IgnoreMajority", "Worked", "Statuses", "HttpPorts"}
    free |= {"HomePaths", "TrackedFiles"}  # like the label shoal.disposable, they only take a path out of backups
    free |= {"Stopped"}  # only compared with the stack's own services, and not stored
    free |= {"MayComplete"}  # the leader keeps only the names of the revision's own services
    free |= {"Verdict"}  # the leader restores only specs that it has read from the store
    free |= {"Origin", "Builds", "Uses"}  # the leader marks the uses as the certificate's: test_values.py
    of_service = {"Spec": spec("blog_web"), "ProjectPaths": ["/srv"]}
    of_data = {"Unselected": [spec("blog_web")], "Leaving": ["blog_web"], "Removed": ["blog_web"]}
    of_data["Counts"] = {"blog_web": 2}
    fields = {name for kind in (RevisionBody, DataRequest, DataService) for name in kind.__struct_encode_fields__}
    assert fields == {*free, *of_service, *of_data, "Services", "Data"}, "see manager/access/stack/specs.py"
    requests = [{"Services": [{"Spec": spec(), name: value}]} for name, value in of_service.items()]
    async with world_in(tmp_path) as world:
        for data in (*requests, *({name: value} for name, value in of_data.items())):
            await world.refuses("POST", "/swarm/stacks/shop/data-plan", data)
            await world.refuses("POST", "/swarm/stacks/shop/revisions", {"Token": "t", "Data": data})
        await world.refuses("POST", "/swarm/stacks/shop/revisions", {"Token": "t", "Removed": ["blog_web"]})
        body = {"Token": "t", "Services": [spec()], "Data": {"Services": [{"Spec": spec()}]}}
        await world.ok(world.ci, "POST", "/swarm/stacks/shop/revisions", body)


async def test_every_route_is_refused_for_another_stack_or_shows_what_readers_see(tmp_path):
    """tests/unit/api/test_access_tables.py checks that these three tables have all routes."""
    every = sorted([*READERS, *ADMINS, *AUDITED], key=lambda route: (route.count("{"), -len(route)))
    assert routes.RULES.keys() <= set(every)
    views = (routes.respond_as_reader, routes._BY_SPEC, routes._BY_SERVICE, routes._compose_containers)
    assert {route for route, rule in routes.RULES.items() if rule in views} <= READERS.keys()
    without_object = {
        "GET /_ping",
        "GET /swarm/firewalls",
        "GET /swarm/listeners",
        "POST /swarm/missing-images",
        "POST /swarm/plan",
    }
    without_object |= {"POST /grpc", "POST /session", *(route for route in every if "/distribution/" in route)}
    async with world_in(tmp_path, [Route(*route.split(), None) for route in every]) as world:
        running = spec("blog_web", {"Mode": {"Replicated": {"Replicas": 1}}})
        await world.ok(world.admin, "POST", world.update("blog_web"), running)
        async with world.manager.store.watch(["tasks"]) as watch:
            while not (tasks := world.manager.store.view().all(Task)):
                await watch.next()
        objects = {"services": "blog_web", "networks": "blog_net", "swarm": "blog", "images": "blog-web"}
        objects |= {"tasks": tasks[0].id, "containers": tasks[0].id, "exec": tasks[0].id}
        await world.allow("exec")  # it adds nothing in other stacks
        body = spec("blog_new") | {"Token": "t", "Holder": "ci", "Result": "failed", "Stack": "blog"}
        body["serveraddress"] = "other.test"
        for route in every:
            if routes.RULES.get(route) in views or route in without_object:
                continue
            method, path = re.sub(r"\{what:(\w+)[^}]*\}", r"\1", route).split()
            path = re.sub(r"\{[^}]+\}", objects.get(path.split("/")[1], "blog_file"), path)
            path += "?version=1&stack=blog&image=blog-web"
            if routes.RULES.get(route) is routes._own_image:
                assert (await world.ci(method, path))[0] == 404
            elif routes.RULES.get(route) is routes._back_up:
                await world.refuses(method, path, {"Name": "blog_web"})
            else:
                await world.refuses(method, path, body if method == "POST" else None)
        for part in ("json", "volumes"):
            await world.refuses("GET", f"/distribution/other.test/public/{part}", saying="ci registry:other.test")
        for selection in ("services=shop_web,blog_web", f"task={tasks[0].id}", f"services={tasks[0].service_id}"):
            await world.refuses("GET", f"/swarm/logs/search?stack=shop&{selection}")
        assert (await world.ci("GET", "/services/blog_web/logs", X_Shoal_Role="reader"))[0] == 403
        assert set(re.findall("P=([^']+)", str(await world.ok(world.ci, "GET", "/services")))) == {"shop", "<hidden>"}
        assert str(await world.ok(world.ci, "GET", "/configs")).count("eA==") == 1


async def test_a_stack_learns_only_which_of_its_own_ports_are_filtered(tmp_path):
    ports = ["8080/tcp", "8080/udp", "9090/tcp"]

    async def list_firewalls(request):
        return reply(request, [NodeFirewall(node="m1", filtered=[FilteredPort(port=port) for port in ports])])

    async with world_in(tmp_path, [Route("GET", "/swarm/firewalls", list_firewalls)]) as world:
        store = world.manager.store
        async with store.watch(["services"]) as watch:
            for name, number in (("shop_web", 8080), ("blog_web", 9090)):
                published = {"EndpointSpec": {"Ports": [{"TargetPort": 80, "PublishedPort": number}]}}
                await world.ok(world.admin, "POST", world.update(name), spec(name, published))
            while sum(bool(service.endpoint and service.endpoint.ports) for service in store.view().all(Service)) < 2:
                await watch.next()
        for client, expected in ((world.admin, ports), (world.ci, ["8080/tcp"])):
            (node,) = await world.ok(client, "GET", "/swarm/firewalls")
            assert [filtered["Port"] for filtered in node["Filtered"]] == expected
