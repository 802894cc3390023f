"""What the grant exec must not reach. No node runs here, so the routes' own handlers only report that they were
called; tests/integration/swarm/test_exec_grant.py has real containers."""

import asyncio
from contextlib import asynccontextmanager, suppress

import pytest
from aiohttp import web
from msgspec.structs import replace

from api.errors import InvalidArgument
from api.rules.access.grants import check_grant
from api.server.http import Route, body_of, reply
from api.server.requestkeys import VISIBLE_RUNS
from api.types.access import GrantsBody
from api.types.history import HistoryPage, ServiceRecord, TimelineEntry
from api.types.labels import STACK_LABEL
from api.types.stacks import ONE_OFF_LABEL
from daemon.features.history.merge import merge_timelines
from manager.access.stack.tasks import lacks_confinement
from tests.unit.stackaccess.world import container, deep_merge, spec, world_in

pytestmark = pytest.mark.virtual_time
EXEC_ID = "e" * 64
OF_TASKS = {
    "POST /containers/task/{id}/{what:exec}": "/containers/task/%s/exec",
    "POST /containers/task/{id}/connect": "/containers/task/%s/connect?port=80",
    "POST /exec/task/{id}/{exec}/start": f"/exec/task/%s/{EXEC_ID}/start",
}
OF_RUNS = {
    "POST /containers/task/{id}/attach": "/containers/task/%s/attach",
    "POST /containers/task/{id}/{what:resize}": "/containers/task/%s/resize",
}
OF_EXECS = {
    "GET /exec/task/{id}/{exec}/{what:json}": f"/exec/task/%s/{EXEC_ID}/json",
    "POST /exec/task/{id}/{exec}/{what:resize}": f"/exec/task/%s/{EXEC_ID}/resize",
}
ALL = OF_TASKS | OF_RUNS | OF_EXECS
LOGS = ["GET /swarm/http/logs", "GET /swarm/logs", "GET /swarm/logs/search", "GET /services/{id}/logs"]
COMMAND = {"Cmd": ["true"]}
RUN = {"Labels": {ONE_OFF_LABEL: "True"}} | container(WaitForAttach=True)
BEYOND = {
    "bind:/srv": container(Mounts=[{"Type": "bind", "Source": "/srv", "Target": "/a"}]),
    "capability:SYS_ADMIN": container(CapabilityAdd=["CAP_SYS_ADMIN"]),
    "network:blog_net": {"TaskTemplate": {"Networks": [{"Target": "blog_net"}]}},
    "port:8080": {"EndpointSpec": {"Ports": [{"TargetPort": 80, "PublishedPort": 8080}]}},
    "host:a.test": {"Labels": {"shoal.http.host": "a.test", "shoal.http.port": "80"}},
    "volume:blog_data": container(Mounts=[{"Type": "volume", "Source": "blog_data", "Target": "/a"}]),
    # Only the node knows that this volume is a directory of the host.
    "volume-option:shop_bound:device=/srv": container(
        Mounts=[{"Type": "volume", "Source": "shop_bound", "Target": "/a"}]
    ),
}


async def echo(request):
    body = (await body_of(request)).decode()
    return reply(request, {"Body": body, "Runs": sorted(request.get(VISIBLE_RUNS, ()))})


@asynccontextmanager
async def granted_world(directory, routes=None):
    """With the grant for raw sockets, the task's node is not asked about them."""
    async with world_in(directory, routes or [Route(*name.split(), echo) for name in [*ALL, *LOGS]]) as world:
        await world.allow("exec", "capability:NET_RAW")
        yield world


async def add_task(world, name, change=None):
    """Of a service that an administrator has created."""
    body = spec(name, deep_merge({"Mode": {"Replicated": {"Replicas": 1}}}, change or {}))
    service_id = (await world.ok(world.admin, "POST", "/services/create", body))["ID"]
    async with world.manager.store.watch(["tasks"]) as watch:
        while not (tasks := world.manager.store.view().tasks_of_service(service_id)):
            await watch.next()
    return tasks[0]


def requests_for(task, routes):
    methods = {path: name.split()[0] for name, path in routes.items()}
    return [(method, path % task.id, COMMAND if method == "POST" else None) for path, method in methods.items()]


async def test_it_reaches_the_tasks_of_its_stack_and_no_others(tmp_path):
    async with granted_world(tmp_path) as world:
        own = await add_task(world, "shop_own", RUN)
        for request in requests_for(own, ALL):
            await world.ok(world.ci, *request)
        for name, stack in (("blog_run", "blog"), ("shop_eu_run", "shop_eu"), ("shop_unlabeled", "")):
            other = await add_task(world, name, deep_merge(RUN, {"Labels": {STACK_LABEL: stack}}))
            for request in requests_for(other, ALL):
                await world.refuses(*request, saying="no grant allows")
        await world.manager.access.change_grants("ci", GrantsBody(deny=["exec"]))
        for request in requests_for(own, ALL):
            await world.refuses(*request, saying="shoal access allow ci exec")


@pytest.mark.parametrize("grant", BEYOND)
async def test_it_reaches_no_service_that_has_more_than_the_grants(tmp_path, grant):
    async with granted_world(tmp_path) as world:
        task = await add_task(world, "shop_more", deep_merge(RUN, BEYOND[grant]))
        for request in requests_for(task, OF_TASKS | OF_RUNS):
            await world.refuses(*request, saying=grant)
        await world.allow(grant)
        for request in requests_for(task, OF_TASKS | OF_RUNS):
            await world.ok(world.ci, *request)


async def test_it_reaches_no_task_that_has_more_than_its_service_has_now(tmp_path):
    async with granted_world(tmp_path) as world:
        task = await add_task(world, "shop_more", BEYOND["capability:SYS_ADMIN"])
        await world.ok(world.admin, "POST", world.update("shop_more"), spec("shop_more"))
        for request in requests_for(task, OF_TASKS):
            await world.refuses(*request, saying="capability:SYS_ADMIN")


async def test_it_reaches_no_task_whose_service_has_left_the_stack(tmp_path):
    async with granted_world(tmp_path) as world:
        task = await add_task(world, "shop_moved")
        moved = spec("shop_moved", {"Labels": {STACK_LABEL: "blog"}, "Mode": {"Replicated": {"Replicas": 1}}})
        await world.ok(world.admin, "POST", world.update("shop_moved"), moved)
        for request in requests_for(task, OF_TASKS | OF_EXECS):
            await world.refuses(*request, saying="the stack blog")


async def test_no_option_gives_more_than_the_service_has(tmp_path):
    async with granted_world(tmp_path) as world:
        task = await add_task(world, "shop_own")
        path = f"/containers/task/{task.id}/exec"
        for key in ("Privileged", "privileged"):
            await world.refuses("POST", path, COMMAND | {key: True}, saying="a privileged command")
        forwarded = (await world.ok(world.ci, "POST", path, COMMAND | {"User": "root", "Unknown": 1}))["Body"]
        assert '"User":"root"' in forwarded
        assert "Unknown" not in forwarded
        for request in requests_for(task, OF_RUNS):
            await world.refuses(*request, saying="shoal run has not started")
        for method, page in (("POST", "start"), ("POST", "resize"), ("GET", "json")):
            assert (await world.ci(method, f"/exec/task/{task.id}/e/{page}"))[0] == 404, "a prefix of an ID"


async def test_it_opens_no_route_of_the_engine_and_no_other_page_of_a_task(tmp_path):
    names = ["POST /containers/{name}/exec", "POST /containers/{name}/attach", "POST /exec/{id}/start"]
    names += ["GET /containers/{name}/archive", "GET /swarm/http", "GET /swarm/rates", "GET /audit"]
    pages = Route("GET", "/containers/task/{id}/{what:json|logs|stats|top}", echo)
    async with granted_world(tmp_path, [pages, *(Route(*name.split(), echo) for name in names)]) as world:
        task = await add_task(world, "shop_own")
        for name in names:
            await world.refuses(*name.format(name=task.id, id=EXEC_ID).split())
        for page in ("logs", "stats", "top"):
            await world.refuses("GET", f"/containers/task/{task.id}/{page}")


async def test_a_run_needs_the_grant_and_gets_no_more_than_another_service(tmp_path):
    detached = spec("shop_web-run-0123ab", {"Labels": {ONE_OFF_LABEL: "True"}})
    async with world_in(tmp_path) as world:
        await world.refuses("POST", "/services/create", detached, saying="shoal access allow ci exec")
        await world.allow("exec")
        await world.refuses("POST", "/services/create", deep_merge(detached, BEYOND["bind:/srv"]), saying="bind:/srv")
        foreign = container(Image="sha256:" + "b" * 64)
        await world.refuses("POST", "/services/create", deep_merge(detached, foreign), saying="the image")
        await world.ok(world.ci, "POST", "/services/create", detached)


async def test_a_run_may_name_an_image_of_the_stack_that_this_manager_lacks(tmp_path):
    image = "sha256:" + "c" * 64
    async with granted_world(tmp_path) as world:
        run = spec("shop_web-run-0123ab", deep_merge(RUN, container(Image=image)))
        await world.refuses("POST", "/services/create", run, saying="the image")
        await add_task(world, "shop_db", container(Image="private", Labels={"com.docker.compose.image": image}))
        await world.ok(world.ci, "POST", "/services/create", run)
        await world.ok(world.ci, "POST", "/services/create", spec("shop_by-name", container(Image="private")))


async def test_the_output_of_a_run_needs_the_grants_of_that_run(tmp_path):
    async def visible():
        paths = ["/swarm/logs/search?stack=shop", f"/swarm/logs?services={own.service_id},shop_more"]
        first, second = [(await world.ok(world.ci, "GET", path))["Runs"] for path in paths]
        assert first == second
        return set(first)

    async with granted_world(tmp_path) as world:
        own = await add_task(world, "shop_own", RUN)
        await add_task(world, "shop_more", deep_merge(RUN, BEYOND["bind:/srv"]))
        assert await visible() == {own.id, own.service_id}
        assert not (await world.ok(world.ci, "GET", "/services/shop_more/logs"))["Runs"]
        await world.manager.access.change_grants("ci", GrantsBody(deny=["exec"]))
        assert not await visible()


async def test_the_access_log_is_only_that_of_its_services(tmp_path):
    async with granted_world(tmp_path) as world:
        own = world.manager.store.view().service_named("shop_web").id
        await world.ok(world.ci, "GET", f"/swarm/http/logs?service=shop_web,{own}")
        for selection in ("", ",", "blog_web", "shop_web,shop_eu_web", "shop_absent", own[:5]):
            await world.refuses("GET", f"/swarm/http/logs?service={selection}", saying="no grant allows")
        await world.manager.access.change_grants("ci", GrantsBody(deny=["exec"]))
        await world.refuses("GET", "/swarm/http/logs?service=shop_web", saying="shoal access allow ci exec")


async def test_the_timeline_is_only_that_of_its_stack(tmp_path):
    async def timeline(request):
        view = world.manager.store.view()
        ids = {name: view.service_named(name).id for name in ("shop_web", "blog_web", "shop_eu_web", "shop_unlabeled")}
        ids |= {"shop_removed": "1", "shop_eu_removed": "2"}
        objects = [("service", ids[name], name) for name in ids]
        objects += [("stack", "", "shop"), ("stack", "", "blog"), ("node", "3", "shop"), ("", "", "")]
        entries = [
            TimelineEntry(key=f"{kind}/{name}", time_ns=1, kind="event", type=kind, id=identifier, name=name)
            for kind, identifier, name in objects
        ]
        services = [ServiceRecord(id=ids[name], name=name, last_ns=1) for name in ids]
        return reply(request, merge_timelines([HistoryPage(entries=entries, services=services)], 100, (), []))

    async with granted_world(tmp_path, [Route("GET", "/swarm/timeline", timeline)]) as world:
        await add_task(world, "shop_unlabeled", {"Labels": {STACK_LABEL: ""}})
        shown = await world.ok(world.ci, "GET", "/swarm/timeline")
        assert sorted(row["Name"] for row in shown["Entries"]) == ["shop", "shop_removed", "shop_web"]
        assert sorted(row["Name"] for row in shown["Services"]) == ["shop_removed", "shop_web"]
        for selection in ("stack=blog", "service=blog_web"):
            await world.refuses("GET", f"/swarm/timeline?{selection}")
        await world.manager.access.change_grants("ci", GrantsBody(deny=["exec"]))
        await world.refuses("GET", "/swarm/timeline?stack=shop", saying="shoal access allow ci exec")


@pytest.mark.parametrize("grant", ["exec", "bind:/srv"])
async def test_a_session_ends_with_each_grant_that_it_needs_and_with_no_other(tmp_path, grant):
    began = asyncio.Event()

    async def session(request):
        began.set()
        while request.transport is not None:
            await asyncio.sleep(0.1)
        return web.Response()

    async with granted_world(tmp_path, [Route("POST", "/containers/task/{id}/connect", session)]) as world:
        task = await add_task(world, "shop_own", BEYOND["bind:/srv"])
        await world.allow("bind:/srv", "port:80")
        reader, writer = await asyncio.open_unix_connection(tmp_path / "stack")
        writer.write(f"POST /containers/task/{task.id}/connect HTTP/1.1\r\nHost: m\r\n\r\n".encode())
        await began.wait()
        await world.manager.access.change_grants("ci", GrantsBody(deny=["port:80"]))
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(reader.read(), 10)
        await world.manager.access.change_grants("ci", GrantsBody(deny=[grant]))
        with suppress(ConnectionResetError):
            assert await asyncio.wait_for(reader.read(), 1) == b""
        writer.close()


async def test_a_refusal_does_not_blame_the_file_for_a_secret_of_the_running_service(tmp_path):
    async with world_in(tmp_path) as world:
        secret = world.manager.store.view().dependency_named("secret", "blog_file")
        file = {"Name": "a", "UID": "0", "GID": "0", "Mode": 256}
        swapped = spec(change=container(Secrets=[{"SecretID": secret.id, "SecretName": "blog_file", "File": file}]))
        await world.refuses("POST", world.update(), swapped, saying="Check the file first: secret:blog_file")
        await world.ok(world.admin, "POST", world.update(), swapped)
        message = (await world.ci("POST", world.update(), spec()))[2]["message"]
        assert "The running service has secret:blog_file" in message
        assert "Check the file" not in message
        await world.ok(world.admin, "POST", world.update(), spec())
        await world.ok(world.ci, "POST", world.update(), spec(change=container(Env=["A=b"])))


async def test_a_task_is_confined_if_its_container_drops_raw_sockets_or_its_spec_adds_them(tmp_path):
    async with world_in(tmp_path) as world:
        task = await add_task(world, "shop_own")
    assert lacks_confinement(task, ["CAP_CHOWN"])
    assert not any(lacks_confinement(task, [name]) for name in ("NET_RAW", "CAP_NET_RAW", "all"))
    adding = replace(task.spec.container_spec, capability_add=["CAP_NET_ADMIN"])
    assert not lacks_confinement(replace(task, spec=replace(task.spec, container_spec=adding)), [])


def test_the_grant_has_no_value():
    check_grant("exec")
    for grant in ("exec:", "exec:shop_web", "Exec"):
        with pytest.raises(InvalidArgument, match="write exec, or KIND:VALUE"):
            check_grant(grant)


async def test_a_refused_restore_names_who_can_make_one(tmp_path):
    async with granted_world(tmp_path) as world:
        await world.refuses("POST", "/swarm/volumes/restore", {"Name": "shop_web"}, saying="An administrator can")
