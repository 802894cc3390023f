"""New versions of secrets and configs, and the services that go over to them."""

import pytest
from msgspec.structs import replace

from api.types.objects import Service
from api.types.secret import Config, DependencySpec
from api.types.swarm import ConfigReference, ContainerSpec, FileTarget, ServiceSpec, TaskSpec
from base.supervise import TaskOwner
from manager.labels.definitions import FOLLOW
from manager.labels.follow import find_warnings, strip_version
from manager.problems.ignoredlabels import label_problems
from manager.store.store import Batch, Store
from manager.store.transitions import Component
from manager.updates.configrollout import ConfigRollout
from tests.support.manager_store import new_store


def a_service(name: str, *configs: str) -> Service:
    references = [
        ConfigReference(config_id=config, config_name=config, file=FileTarget(name=f"/etc/{config}"))
        for config in configs
    ]
    template = TaskSpec(container_spec=ContainerSpec(image="busybox", configs=references))
    return Service(id=name, spec=ServiceSpec(name=name, task_template=template))


def a_config(name: str, follow: str = "") -> Config:
    labels = {FOLLOW: follow} if follow else {}
    return Config(id=name, spec=DependencySpec(name=name, data=b"x", labels=labels))


async def put(store: Store, *items: Service | Config) -> None:
    def change(batch: Batch) -> None:
        for item in items:
            batch.put(item)

    await store.update(Component.CONTROL_API, change)


async def settle(store: Store, but: str = "") -> None:
    """Let a leader do all that there is to do."""
    owner = TaskOwner("follower")
    owner.spawn(ConfigRollout(store).run(), name="run")
    async with store.watch(("configs",)) as watch:
        while any(
            FOLLOW in config.spec.labels and not config.followed
            for config in store.view().all(Config)
            if config.id != but
        ):
            await watch.next()
    await owner.close()


def used(store: Store, name: str) -> list[tuple[str, str]]:
    service = store.view().get(Service, name)
    assert service is not None
    configs = service.spec.task_template.container_spec.configs
    return [(config.config_name, config.file.name if config.file else "") for config in configs]


async def test_services_go_over_to_a_new_version_once() -> None:
    store, _ = new_store()
    await put(
        store, a_config("app"), a_config("other.1"), a_service("web", "app", "other.1"), a_service("db", "other.1")
    )
    await put(store, a_config("app.2", "true"))
    await settle(store)
    assert used(store, "web") == [("app.2", "/etc/app"), ("other.1", "/etc/other.1")], "the file stays where it is"
    web = store.view().get(Service, "web")
    assert web is not None
    assert web.previous_spec is not None, "so it can be rolled back"
    assert used(store, "db") == [("other.1", "/etc/other.1")]

    await put(store, Service(id=web.id, meta=web.meta, spec=web.previous_spec))
    await put(store, a_config("more"))
    await settle(store)
    assert used(store, "web")[0][0] == "app", "who goes back stays there"
    await put(store, a_config("fresh", "other.1"))
    await settle(store)
    assert used(store, "db") == [("fresh", "/etc/other.1")]


async def test_a_spec_with_a_replaced_version_gets_a_warning() -> None:
    store, _ = new_store()
    for config in (a_config("app"), a_config("app.2", "true"), a_config("app.3", "true"), a_config("app.4")):
        await put(store, config)
    (warning,) = find_warnings(store.view(), a_service("web", "app").spec)
    assert "uses config app, although app.3 has replaced it" in warning
    assert list(find_warnings(store.view(), a_service("web", "app.3").spec)) == []


@pytest.mark.parametrize(
    ("name", "bare"),
    [("app", "app"), ("app.2", "app"), ("app-v3", "app"), ("app_2026-12-18", "app"), ("a2", "a2"), ("v1", "v1")],
)
def test_a_name_without_its_version(name: str, bare: str) -> None:
    assert strip_version(name) == bare


async def test_a_label_that_names_no_older_config_is_a_problem_until_it_is_corrected() -> None:
    store, _ = new_store()
    await put(store, a_config("app"), a_service("web", "app"))
    await put(store, a_config("app.2", "yess"), a_config("other", "true"))
    await settle(store, but="app.2")
    (problem,) = label_problems(store.view())
    assert problem.why == "label shoal.follow: 'yess' is neither true nor the name of an older config"

    stored = store.view().get(Config, "app.2")
    assert stored is not None
    await put(store, replace(stored, spec=a_config("app.2", "app").spec))
    await settle(store)
    assert used(store, "web") == [("app.2", "/etc/app")]
    assert not list(label_problems(store.view()))
