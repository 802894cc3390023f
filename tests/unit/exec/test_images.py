"""When a task's image is pulled, and that nobody waits for a registry in vain."""

import asyncio
from base64 import b64encode
from typing import Any

import pytest
from msgspec.structs import replace

from api.errors import NotFound, Upstream
from api.types.auth import AuthConfig, login_digest
from tests.unit.manager import make
from worker.exec import images
from worker.exec.images import FRESH_S, SILENT_S, TaskImages


class Store:
    """An image store with a registry that does as a test says."""

    def __init__(self, *here: str) -> None:
        self.here = set(here)
        self.pulls: list[str] = []
        self.fails: Exception | None = None
        self.answers_after = 0.0
        self.downloads_for = 0.0

    async def resolve(self, reference: str) -> object:
        if reference not in self.here:
            raise NotFound(f"No such image: {reference}")
        return None

    async def pull_missing(self, reference: str, auth: AuthConfig | None) -> None:
        await self.pull(reference, auth)

    async def pull(self, reference: str, auth: AuthConfig | None = None, progress: Any = None) -> str:
        self.pulls.append(reference)
        await asyncio.sleep(self.answers_after)
        if self.fails is not None:
            raise self.fails
        if progress is not None:
            progress({"status": "Pulling from x"})
        await asyncio.sleep(self.downloads_for)
        self.here.add(reference)
        return "sha256:1"


class Clock:
    def __init__(self) -> None:
        self.now = 100.0

    def __call__(self) -> float:
        return self.now


async def test_a_missing_image_is_pulled_and_a_failure_is_explained() -> None:
    store = Store()
    await TaskImages(store).ensure("a", None)
    assert store.pulls == ["a"]
    store.fails = Upstream("no route to host")
    with pytest.raises(NotFound, match=r"No such image: b \(no route to host\)"):
        await TaskImages(store).ensure("b", None)


async def test_tasks_that_start_together_resolve_a_tag_once() -> None:
    store, clock = Store("a:1"), Clock()
    found = TaskImages(store, clock)
    await asyncio.gather(*(found.ensure("a:1", None) for _ in range(20)))
    assert store.pulls == ["a:1"]
    clock.now += FRESH_S + 1
    await found.ensure("a:1", None)
    assert store.pulls == ["a:1", "a:1"]


@pytest.mark.parametrize("reference", ["a@sha256:" + "0" * 64, "sha256:" + "0" * 64])
async def test_an_immutable_image_reference_needs_no_registry(reference: str) -> None:
    store = Store(reference)
    await TaskImages(store).ensure(reference, None)
    assert store.pulls == []


async def test_a_registry_that_refuses_is_left_alone_for_a_while() -> None:
    store, clock = Store("a"), Clock()
    store.fails = Upstream("down")
    found = TaskImages(store, clock)
    await found.ensure("a", None)
    clock.now += FRESH_S + 1
    await found.ensure("a", None)
    assert len(store.pulls) == 1
    clock.now += SILENT_S
    await found.ensure("a", None)
    assert len(store.pulls) == 2


async def test_a_registry_that_is_silent_is_not_waited_for(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(images, "ASK_S", 0.05)
    store = Store("a")
    store.answers_after = 60
    async with asyncio.timeout(10):
        await TaskImages(store).ensure("a", None)


async def test_a_download_may_take_its_time(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(images, "ASK_S", 0.05)
    store = Store("a")
    store.downloads_for = 0.3
    loop = asyncio.get_running_loop()
    began = loop.time()
    await TaskImages(store).ensure("a", None)
    assert loop.time() - began >= 0.3


async def test_waiting_for_a_pull_can_be_cancelled() -> None:
    store = Store("a")
    store.answers_after = 60
    found = TaskImages(store)
    with pytest.raises(TimeoutError):
        async with asyncio.timeout(0.05):
            await found.ensure("a", None)
    store.answers_after = 0
    await found.ensure("a", None)
    assert len(store.pulls) == 2


async def test_a_setting_uses_local_images_without_asking_the_registry(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("DOCKER_SERVICE_PREFER_OFFLINE_IMAGE", "1")
    store = Store("a")
    await TaskImages(store).ensure("a", None)
    assert not store.pulls
    await TaskImages(store).ensure("b", None)
    assert store.pulls == ["b"], "what is missing is pulled all the same"


async def test_a_refused_login_is_remembered_while_the_local_image_hides_it() -> None:
    store, clock = Store("busybox"), Clock()
    found, login = TaskImages(store, clock), b64encode(b'{"username": "ci", "password": "old"}').decode()
    store.fails = NotFound("pull access denied for busybox")
    await found.ensure_for_task(task := make.task(make.service()))
    assert found.refused_logins == {}
    await found.ensure_for_task(task := replace(task, registry_auth=login))
    assert found.refused_logins == {task.service_id: (login_digest(login), "pull access denied for busybox")}
    store.fails, clock.now = None, clock.now + SILENT_S + 1
    await found.ensure_for_task(task)
    assert found.refused_logins == {}
