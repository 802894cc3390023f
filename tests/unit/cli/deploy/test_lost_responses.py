"""A deployment whose requests or responses are lost as in an election, while other commands change its services."""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from api.client.client import Client
from api.client.target import Target
from api.errors import InvalidArgument, Unavailable
from api.rules.rollout.state import Fail
from api.server.app import App
from api.server.routers import overview, plan, secret, service, task
from api.types.secret import DependencySpec
from api.types.swarm import ReplicatedJob, ReplicatedService, ServiceMode, ServiceSpec, UpdateConfig
from cli.swarm.deploy.apply.driver import Driver
from cli.swarm.deploy.apply.explain import explain
from cli.swarm.deploy.apply.failure import Explained
from cli.swarm.deploy.apply.rollout import Rollout
from cli.swarm.deploy.apply.submit import Submitter
from cli.swarm.deploy.apply.terms import Scope
from cli.swarm.deploy.model import STACK, File, Stack, StackService
from cli.swarm.deploy.options import Options
from cli.swarm.deploy.plan.changes import Comparison
from cli.swarm.deploy.plan.plan import Plan
from cli.swarm.deploy.swarm import services_of
from tests.unit.manager.client import NoLocalImages, NoLocalNetworks
from tests.unit.manager.swarm import Swarm, service_spec


class Direct(Client):
    def request(self, method: str, path: str, *arguments: Any, **query: object) -> bytes:
        return b"[]" if path in ("/networks", "/nodes") else super().request(method, path, *arguments, **query)


class Lossy(Direct):
    def request(self, method: str, path: str, *arguments: Any, **query: object) -> bytes:
        content = super().request(method, path, *arguments, **query)
        if path.endswith(("/create", "/update")):
            raise Unavailable("leadership was lost")
        return content


@contextlib.asynccontextmanager
async def served(tmp_path: Path) -> AsyncIterator[tuple[Swarm, Target]]:
    async with Swarm(tmp_path) as swarm:
        host, socket = swarm.first, tmp_path / "api.sock"
        routes = [route for area in (overview, secret, task) for route in area.routes(host)]
        routes += [
            *service.routes(host, NoLocalNetworks(), NoLocalImages()),
            *plan.routes(host, NoLocalNetworks(), NoLocalImages()),
        ]
        app = App(routes, server_name="Shoal/test")
        app.add_listener(await asyncio.get_running_loop().create_unix_server(app.protocol_factory(), str(socket)))
        try:
            yield swarm, Target(f"unix://{socket}")
        finally:
            await app.close()


def spec_of(name: str, version: str, replicas: int | None = None, **labels: str) -> ServiceSpec:
    return replace(
        service_spec(name, args=[version]),
        labels={STACK: "s"} | labels,
        mode=ServiceMode(replicated=ReplicatedService(replicas=replicas)),
        update_config=UpdateConfig(monitor=1),
    )


def deploy(client: Client, *specs: ServiceSpec, files=(), after_plan: Callable[[], None] = lambda: None, wait_s=20):
    """Each service waits for those before it."""
    services = [StackService(spec=spec, after=[s.name for s in specs[:index]]) for index, spec in enumerate(specs)]
    draft = Plan(stack=Stack(name="s", services=services, files=list(files)), current=services_of(client, "s"))
    plan, refusals = Comparison(client, draft).check(show_values=True)
    assert refusals == []
    after_plan()
    rollout = Rollout(client, Submitter(client, plan, lambda: None, Options()))
    driver = Driver(client, rollout, Scope(plan).list_terms(wait_s or 60, None))
    verdict = driver.start(detaches=wait_s is None)
    if isinstance(verdict, Fail):
        raise Explained(explain(client, driver, verdict.reasons))
    return "\n".join(plan.lines)


def change(target: Target, name: str, **fields: Any) -> None:
    with Direct(target) as client:
        found = services_of(client, "s")[name]
        client.request("POST", f"/services/{found.id}/update", replace(found.spec, **fields), version=found.version)


def scale(target: Target, replicas: int) -> None:
    change(target, "s_web", mode=ServiceMode(replicated=ReplicatedService(replicas=replicas)))


async def test_a_lost_response_does_not_repeat_a_change(tmp_path: Path) -> None:
    def run() -> None:
        for version in ("one", "two"):
            job = replace(spec_of("s_job", version), mode=ServiceMode(replicated_job=ReplicatedJob()))
            with Lossy(target) as client:
                files = [File("secret", DependencySpec(name=version, data=b"a"))]
                deploy(client, replace(job, update_config=None), spec_of("s_web", version), files=files, wait_s=None)

    async with served(tmp_path) as (swarm, target):
        await asyncio.to_thread(run)
        control = swarm.first.control()
        job, web = await control.get_service("s_job"), await control.get_service("s_web")
        assert (job.spec.task_template.container_spec.args, job.job.iteration) == (["two"], 1)
        assert web.previous_spec.task_template.container_spec.args == ["one"]
        assert len(await control.list_dependencies("secret", {})) == 2


async def test_a_lost_request_is_repeated_although_the_service_was_scaled(tmp_path: Path) -> None:
    class LosesFirstUpdate(Direct):
        lost = False

        def request(self, method: str, path: str, *arguments: Any, **query: object) -> bytes:
            if path.endswith("/update") and not self.lost:
                self.lost = True
                scale(target, 3)
                raise Unavailable("there is no leader")
            return super().request(method, path, *arguments, **query)

    def run() -> None:
        with LosesFirstUpdate(target) as client:
            deploy(client, spec_of("s_web", "one"))
            deploy(client, spec_of("s_web", "two"))

    async with served(tmp_path) as (swarm, target):
        await asyncio.to_thread(run)
        assert [task.spec.container_spec.args for task in await swarm.running("s_web")] == [["two"]] * 3


@pytest.mark.parametrize("declared", [None, 1])
async def test_scaling_after_the_plan_stays(tmp_path: Path, declared: int | None) -> None:
    def run() -> None:
        with Direct(target) as client:
            deploy(client, spec_of("s_web", "one", declared))
            deploy(client, spec_of("s_web", "two", declared), after_plan=lambda: scale(target, 3))

    async with served(tmp_path) as (swarm, target):
        await asyncio.to_thread(run)
        assert [task.spec.container_spec.args for task in await swarm.running("s_web")] == [["two"]] * 3


async def test_a_change_that_is_undone_during_the_deployment_fails_it(tmp_path: Path) -> None:
    class Undone(Direct):
        def request(self, method: str, path: str, *arguments: Any, **query: object) -> bytes:
            if path.endswith("/create") and arguments[0].name == "s_late":
                change(target, "s_web", labels={STACK: "s", "tier": "old"})
            return super().request(method, path, *arguments, **query)

    def run() -> None:
        with Undone(target) as client, pytest.raises(InvalidArgument, match=r"Labels\.tier: new -> old"):
            deploy(client, spec_of("s_web", "one", tier="new"), spec_of("s_late", "one"))

    async with served(tmp_path) as (_, target):
        await asyncio.to_thread(run)


ALLOW = {"shoal.http.host": "a.test", "shoal.http.port": "80", "shoal.http.allow": "10.1.0.0/16"}


@pytest.mark.parametrize("when", ["after the plan", "before the request", "while the request is lost"])
async def test_a_change_after_the_plan_is_not_overwritten(tmp_path: Path, when: str) -> None:
    def protect(now: str) -> None:
        if now == when:
            change(target, "s_web", labels={STACK: "s"} | ALLOW)

    class Overtaken(Direct):
        def request(self, method: str, path: str, *arguments: Any, **query: object) -> bytes:
            if path.endswith("/update") and "shoal.http.allow" not in services_of(self, "s")["s_web"].spec.labels:
                protect("before the request")
                protect("while the request is lost")
                if when == "while the request is lost":
                    raise Unavailable("there is no leader")
            return super().request(method, path, *arguments, **query)

    def run() -> None:
        with Overtaken(target) as client:
            deploy(client, spec_of("s_web", "one"))
            with pytest.raises(InvalidArgument, match=r"(?s)since the plan.*shoal.http.allow: none -> 10.1.0.0/16"):
                deploy(client, spec_of("s_web", "two"), after_plan=lambda: protect("after the plan"))
            stored = services_of(client, "s")["s_web"].spec
            assert (stored.labels, stored.task_template.container_spec.args) == ({STACK: "s"} | ALLOW, ["one"])
            assert "shoal.http.allow: 10.1.0.0/16 -> none" in deploy(client, spec_of("s_web", "two"))

    async with served(tmp_path) as (_, target):
        await asyncio.to_thread(run)


async def test_only_a_new_misspelled_label_is_refused(tmp_path: Path) -> None:
    typo = {"shoal.bakup": "@daily"}

    def refusals(*specs, **options):
        stack = Stack(name="s", services=[StackService(spec=spec, after=[]) for spec in specs], **options)
        with Direct(target) as client:
            return Comparison(client, Plan(stack=stack, current=services_of(client, "s"))).check(show_values=False)[1]

    def run():
        (refusal,) = refusals(spec_of("s_db", "one", **typo))
        assert refusal.startswith("s_db: unknown label shoal.bakup: did you mean shoal.backup? ")
        assert refusals(spec_of("s_db", "one", **typo), allows_unknown_labels=True) == []
        assert refusals(spec_of("s_db", "one", **typo), is_rollback=True) == []
        with Direct(target) as client:
            client.request("POST", "/services/create", spec_of("s_db", "one", **typo))
        assert refusals(spec_of("s_db", "two", **typo)) == []
        assert refusals(spec_of("s_renamed", "two", **typo)) == []
        (refusal,) = refusals(spec_of("s_db", "two", **typo), spec_of("s_other", "two", **typo))
        assert refusal.startswith("s_other: ")

    async with served(tmp_path) as (_, target):
        await asyncio.to_thread(run)
