"""Build caches in GitHub's cache service: what one run writes is there for the next, and for runs that may read it."""

import os
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack

import pytest
from aiohttp.test_utils import TestServer

from api.errors import InvalidArgument, NotSupported, Upstream
from tests.actions_service import READ, WRITE, ActionsService, token
from tests.support.image_store import put
from tests.support.remotecache import STEPS, silent
from tests.unit.images.conftest import Host
from worker.engine.registry.registries import Registries
from worker.engine.remotecache import ghaclient
from worker.engine.remotecache.chains import Key, Link
from worker.engine.remotecache.exporter import CacheExporter
from worker.engine.remotecache.gha import next_key, service_of
from worker.engine.remotecache.importer import CacheImporter
from worker.engine.remotecache.manifest import MadeStep

pytestmark = [pytest.mark.root, pytest.mark.skipif(os.geteuid() != 0, reason="owners and whiteouts need root")]
BRANCH, MAIN = "refs/heads/change", "refs/heads/main"


@pytest.fixture
async def service() -> AsyncIterator[tuple[ActionsService, str]]:
    """The server, and its address."""
    state = ActionsService()
    async with TestServer(state.app()) as server:
        yield state, str(server.make_url("/"))


def settings(address: str, rights: dict[str, int] | None = None, **more: str) -> dict[str, str]:
    return {"url_v2": address, "token": token(rights or {MAIN: READ | WRITE}), "version": "2", **more}


async def test_a_cache_survives_export_and_import(
    host: Host, registries: Registries, service: tuple[ActionsService, str], stack: AsyncExitStack
) -> None:
    state, address = service
    made = [await put(host.store, image) for image in STEPS]
    key = Key("sha256:0", [[Link(Key("sha256:base"))]])
    steps = [MadeStep(key, host.store.index.images[made[0]].chains[-1], "2021-02-03T04:05:06Z")]
    await CacheExporter(registries).to_github_actions(settings(address), made, silent, steps)
    assert len(state.entries) == 4, "three layers, of which a common one goes once, and the index"
    await CacheExporter(registries).to_github_actions(settings(address), made, silent, steps)
    assert [entry.key.partition("#")[2] for entry in state.entries[3:]] == ["1", "2"], "only the index is written anew"
    for image in made:
        await host.store.remove(image)

    # A change's run may read the cache of main, but not write there.
    (cache,) = await CacheImporter(registries).from_github_actions(
        settings(address, {BRANCH: READ | WRITE, MAIN: READ}), stack
    )
    assert cache.images == made
    for image in made:
        await host.store.remove(image)
    found = cache.steps.find(key)
    assert found is not None
    async with host.store.ingest() as ingestion:
        await CacheImporter(registries).fetch_layers(cache.steps, found, ingestion)
        assert ingestion.layers[-1].chain == steps[0].chain
    assert await CacheImporter(registries).from_github_actions(settings(address, {BRANCH: READ | WRITE}), stack) == []
    assert await CacheImporter(registries).from_github_actions(settings(address, scope="other"), stack) == []


async def test_a_large_layer_goes_in_blocks(
    host: Host,
    registries: Registries,
    service: tuple[ActionsService, str],
    monkeypatch: pytest.MonkeyPatch,
    stack: AsyncExitStack,
) -> None:
    state, address = service
    monkeypatch.setattr(ghaclient, "_AT_ONCE_BYTES_MAX", 0)
    monkeypatch.setattr(ghaclient, "_BLOCK_BYTES", 50)
    made = await put(host.store, STEPS[0])
    await CacheExporter(registries).to_github_actions(settings(address), [made], silent)
    assert state.calls.count("PUT blocklist") == 3
    await host.store.remove(made)
    (cache,) = await CacheImporter(registries).from_github_actions(settings(address), stack)
    assert cache.images == [made]


async def test_an_index_of_another_build_that_never_came(
    host: Host, registries: Registries, service: tuple[ActionsService, str], monkeypatch: pytest.MonkeyPatch
) -> None:
    state, address = service
    monkeypatch.setattr(ghaclient, "_OTHERS_S", 0.0)
    made = await put(host.store, STEPS[0])
    await CacheExporter(registries).to_github_actions(settings(address), [made], silent)
    state.entries[-1].finished = False
    await CacheExporter(registries).to_github_actions(settings(address), [made], silent)
    assert state.entries[-1].key.endswith("#2")


@pytest.mark.parametrize("status", [401, 503])
async def test_cache_service_errors_hide_the_token_and_503_is_retried(
    host: Host, registries: Registries, service: tuple[ActionsService, str], stack: AsyncExitStack, status: int
) -> None:
    state, address = service
    state.problem = status
    with pytest.raises(Upstream, match=f"status {status}") as refused:
        await CacheImporter(registries).from_github_actions(settings(address), stack)
    assert len(state.calls) == (5 if status == 503 else 1)
    assert settings(address)["token"][:20] not in refused.value.message


async def test_an_expired_signed_url_fails_without_showing_its_signature(
    host: Host, registries: Registries, service: tuple[ActionsService, str], stack: AsyncExitStack
) -> None:
    state, address = service
    made = await put(host.store, STEPS[0])
    await CacheExporter(registries).to_github_actions(settings(address), [made], silent)
    state.signed_s = -1
    with pytest.raises(Upstream, match="status 403") as refused:
        await CacheImporter(registries).from_github_actions(settings(address), stack)
    assert "sig=" not in refused.value.message


def test_cache_options_of_clients_are_parsed() -> None:
    given = settings("http://a/x")
    assert service_of(given).address == "http://a/x/"
    assert service_of({**given, "url_v2": "", "url": "http://b/"}).address == "http://b/"
    old = {"url": "https://results-receiver.actions.githubusercontent.com/", "token": given["token"]}
    assert service_of(old).scope == "buildkit"
    for wrong in ({"token": ""}, {"token": "a.b.c"}, {"token": "x"}, {"url_v2": ""}, {"version": "3"}):
        with pytest.raises(InvalidArgument):
            service_of({**given, **wrong})
    with pytest.raises(NotSupported):
        service_of({**given, "version": "1", "url": "http://b/"})


def test_the_next_index_key_increments_its_number() -> None:
    assert next_key("index", "") == "index#1"
    assert next_key("index", "index#9") == "index#10"
    with pytest.raises(InvalidArgument):
        next_key("index", "index#x")
