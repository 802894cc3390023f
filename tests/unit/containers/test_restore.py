"""What is there again after a crash of the daemon."""

import asyncio

import pytest
from msgspec.structs import replace

from api.errors import NotFound
from api.types.container import RestartPolicy
from api.types.endpoint import EndpointSettings
from daemon.enginedb import engine_records
from tests.support.waiting import eventually
from tests.unit.containers.conftest import Bench
from worker.engine.containers.deps import ABOUT
from worker.engine.containers.lifecycle import restore
from worker.engine.containers.model import TABLE, ContainerRecord
from worker.engine.containers.rootfs.rootfs import Rootfs
from worker.engine.containers.states import Status
from worker.engine.database import file as database
from worker.engine.database import mirror
from worker.engine.database.records import Put

ALWAYS = {"restart_policy": RestartPolicy(name="always")}


async def test_after_a_crash_the_running_are_adopted_and_the_rest_is_cleaned(bench: Bench) -> None:
    stays = await bench.run("stays", host={"binds": ["data:/data"]})
    ended = await bench.run("ended")
    gone = await bench.run("gone")
    await bench.containers.close()
    bench.runtime.processes[ended].ends(7)
    del bench.runtime.processes[gone]
    half = "f" * 64
    await bench.runtime.create(
        type(bench.runtime.plans[0])(half, bench.directory, {}, bench.runtime.plans[0].io, bench.directory)
    )
    unborn = bench.directory / "data/containers" / half
    unborn.mkdir()
    mirror.abandon(unborn)

    after = bench.containers = await bench.make()
    assert set(bench.networks.kept) == {stays, ended}
    await eventually(lambda: not after.get(ended).live and not after.get(gone).live)
    assert (await after.inspect("ended")).state.exit_code == 7
    assert (await after.inspect("gone")).state.exit_code == 255
    assert (await after.inspect("stays")).state.running
    assert half not in bench.runtime.processes
    assert not (bench.directory / "data/containers" / half).exists()
    await after.stop(stays, 1)
    await eventually(lambda: not bench.volumes.mounted)


async def test_the_api_waits_for_containers_that_their_policies_bring_back(bench: Bench) -> None:
    ended, gone, stopped, stays = [await bench.run(host=ALWAYS) for _ in range(4)]
    await bench.containers.stop(stopped, 0)
    await bench.containers.close()
    bench.runtime.processes[ended].ends(7)
    del bench.runtime.processes[gone]

    after = bench.containers = await bench.make()
    await after.returned()
    assert [after.get(container_id).record.status for container_id in (ended, gone, stopped, stays)] == ["running"] * 4
    assert len(bench.runtime.started) == 4 + 3


async def test_a_start_that_hangs_keeps_the_api_away_for_a_while_only(
    bench: Bench, monkeypatch: pytest.MonkeyPatch
) -> None:
    container_id = await bench.run(host=ALWAYS)
    await bench.containers.stop(container_id, 0)
    goes_on = asyncio.Event()
    monkeypatch.setattr(bench.runtime, "start", lambda _: goes_on.wait())
    monkeypatch.setattr(restore, "RETURN_S", 0.01)

    after = await bench.again()
    await after.returned()
    assert not after.get(container_id).running
    goes_on.set()
    await eventually(lambda: after.get(container_id).running)


async def test_containers_of_another_user_namespace_end(bench: Bench) -> None:
    """Their records and files are whole in a data root of their own."""
    runs = await bench.run("web")
    await bench.containers.close()
    await lose_record(bench, runs)
    theirs = bench.directory / "data/100000.100000/containers"
    theirs.mkdir(parents=True)
    (bench.directory / "data/containers" / runs).rename(theirs / runs)
    after = bench.containers = await bench.make()
    assert runs not in bench.runtime.processes
    assert after.unknown.ids == set()
    assert (theirs / runs / "upper").is_dir()


async def test_a_removed_container_does_not_come_back_after_a_crash(
    bench: Bench, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The engine is killed after the record has gone, and before its mirror copy and the directory have."""
    container_id = await bench.run("web")
    await bench.records._owner.drain()
    await bench.containers.stop(container_id, 1)

    async def never(*_: object) -> None:
        return None

    monkeypatch.setattr(Rootfs, "_run_in_background", never)
    await bench.containers.remove(container_id)
    directory = bench.directory / "data/containers" / container_id
    assert (directory / ABOUT).exists()
    killed = engine_records(bench.directory / "data", bench.directory / "run")
    await killed.open()
    assert await killed.strays(TABLE, ContainerRecord) == {}
    assert mirror.is_abandoned(directory)
    await killed.close()


async def lose_record(bench: Bench, container_id: str) -> None:
    """From the database alone, as damage does."""
    records = bench.records
    await records._owner.drain()
    await records._pool.run(database.write, records._writer.db, [(TABLE, container_id, None)], 0, synced=False)


async def test_objects_without_a_record_are_left_alone(bench: Bench) -> None:
    """Its record may be lost. Only the mark of an abandoned directory proves that nobody counts on it."""
    runs, stopped = await bench.run("runs"), await bench.create("stopped")
    await bench.containers.close()
    for container_id in (runs, stopped):
        await lose_record(bench, container_id)
        (bench.directory / "data/containers" / container_id / ABOUT).unlink()
    after = bench.containers = await bench.make()
    assert await after.list(all=True) == []
    assert after.unknown.ids == {runs, stopped}
    assert runs in bench.runtime.processes
    assert runs in bench.networks.kept
    assert (bench.directory / "data/containers" / stopped / "upper").is_dir()
    assert {holder for _, holder in bench.images.holds} == {runs, stopped}

    found = {container.id: container.running for container in await after.unknown.list()}
    assert found == {runs: True, stopped: False}
    await after.unknown.remove(*after.unknown.resolve_ids([runs[:12]]))
    assert runs not in bench.runtime.processes
    assert after.unknown.ids == {stopped}
    with pytest.raises(NotFound, match="nothing unknown has this id"):
        after.unknown.resolve_ids(["web"])


async def test_a_container_is_known_again_by_its_directory(bench: Bench) -> None:
    kept = await bench.run("web", host={"binds": ["data:/data"]})
    await bench.containers.close()
    await lose_record(bench, kept)
    after = bench.containers = await bench.make()
    found = await after.inspect("web")
    assert (found.id, found.state.running) == (kept, True)
    assert [mount.name for mount in found.mounts] == ["data"]


async def test_a_network_joined_right_before_a_crash_is_kept(bench: Bench) -> None:
    await bench.run("web")
    bench.networks.joined["other"] = EndpointSettings()
    after = await bench.again()
    assert set((await after.inspect("web")).network_settings.networks) == {"bridge", "other"}
    await after.stop("web", 1)
    assert set((await after.inspect("web")).network_settings.networks) == {"bridge", "other"}


async def test_a_removal_cut_short_is_finished(bench: Bench) -> None:
    container_id = await bench.create("web")
    container = bench.containers.get(container_id)
    await bench.containers._deps.store.save(container, status="removing")
    after = await bench.again()
    with pytest.raises(NotFound):
        await after.inspect("web")
    assert not bench.images.holds


@pytest.mark.parametrize("missing", ["", "upper"], ids=["directory", "writable layer"])
@pytest.mark.parametrize("status", ["running", "restarting", "exited"])
async def test_a_container_without_its_files_is_kept_but_not_restarted(bench: Bench, status: str, missing: str) -> None:
    """As after `docker rm -f` on a full disk and a power loss, or with a disk that is not mounted yet."""
    container_id = await bench.run("web", host=ALWAYS | {"binds": ["data:/data"]})
    await bench.containers.close()
    del bench.runtime.processes[container_id]
    record = (await bench.records.all(TABLE, ContainerRecord))[container_id]
    await bench.records.write(Put(TABLE, container_id, replace(record, status=Status(status))))
    files = bench.directory / "data/containers" / container_id / missing
    files.rename(bench.directory / "aside")

    after = bench.containers = await bench.make()
    for _ in range(2):
        await after.returned()
        state = (await after.inspect("web")).state
        assert (state.status, state.pid) == ("exited", 0)
        assert str(files) in state.error
        assert "shoal.sock rm web" in state.error
        assert len(bench.runtime.started) == 1
        after = await bench.again()

    (bench.directory / "aside").rename(files)
    after = await bench.again()
    await after.returned()
    state = (await after.inspect("web")).state
    assert (state.status, state.error) == ("running", "")
