"""A task's pull moves a tag, but builds keep the base image that a user has chosen."""

import contextlib
import os

import pytest

from tests.unit.images.archives import TestImage, files
from worker.engine.builder.job import Tools
from worker.engine.images.progress import ignore_progress
from worker.engine.registry.registries import Registries

pytestmark = [pytest.mark.root, pytest.mark.skipif(os.geteuid() != 0, reason="owners and whiteouts need root")]

FIRST, SECOND, THIRD = (TestImage([files({"version": version})]) for version in (b"1", b"2", b"3"))


async def base_of(store, name):
    tools = Tools(store, registries=None, containers=None, workspace=None, committer=None, caches=None, disk=store.disk)
    return (await tools.local_image(name, None)).id


async def pull_for_task(registries, registry, image):
    registry.add("base", "1", image)
    await registries.pull_for_task(f"{registry.host}/base:1", None, ignore_progress, lambda _: contextlib.nullcontext())


@pytest.fixture
async def name(registries, registry):
    """A tag that a user has pulled as FIRST, and tasks as SECOND and then THIRD."""
    registry.add("base", "1", FIRST)
    await registries.pull(f"{registry.host}/base:1")
    await pull_for_task(registries, registry, SECOND)
    await pull_for_task(registries, registry, THIRD)
    return f"{registry.host}/base:1"


async def test_builds_keep_their_base_until_a_user_pulls(host, registries, name):
    await host.shut()
    store = await host.open()
    assert (await store.resolve(name)).id == THIRD.id
    assert await base_of(store, name) == FIRST.id
    await Registries(store, registries.config).pull(name)
    assert await base_of(store, name) == THIRD.id


async def test_a_users_tag_counts_for_builds(host, name):
    await host.store.tag(SECOND.id, name.removesuffix(":1"), "1")
    assert await base_of(host.store, name) == SECOND.id


async def test_builds_take_the_tag_once_the_earlier_image_is_removed(host, name):
    await host.store.remove(FIRST.id, force=True)
    assert await base_of(host.store, name) == THIRD.id


async def test_an_image_of_tasks_alone_is_not_kept(host, registries, registry):
    await pull_for_task(registries, registry, FIRST)
    await pull_for_task(registries, registry, SECOND)
    assert await base_of(host.store, f"{registry.host}/base:1") == SECOND.id
