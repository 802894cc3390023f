"""Backups, restores and checks by the real restic."""

import asyncio
import contextlib
import json
import os
import shutil
import socket
import subprocess
from base64 import b64decode, b64encode
from datetime import UTC, datetime
from hashlib import scrypt, sha256
from pathlib import Path
from types import SimpleNamespace

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer
from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes
from cryptography.hazmat.primitives.poly1305 import Poly1305
from msgspec.structs import replace

from api.errors import Conflict, Internal, InvalidArgument, Unavailable, Upstream
from api.rules.volumes.volumenames import bind_name
from api.types.volumeidentity import OLD_COPY_LABEL
from api.types.volumeorders import BackupOrder, Repository
from api.types.volumepeers import RestoreOrder, Snapshot
from base.clock import NS
from base.supervise import run_alongside
from lab.paths import XFS_TOOLS
from tests.integration.volumes.copies import describe_tree, fill, mounted, node_in, volume
from tests.support.waiting import DEADLINE_S
from worker.volumes import backups, headroom, programs, watchdog
from worker.volumes.backups import Observer
from worker.volumes.filesystems import has_reflinks
from worker.volumes.restic import Damaged, Restic
from worker.volumes.source import Source

pytestmark = pytest.mark.root


def plain_restic(location, *words, password="secret", **options):
    environment = os.environ | {"RESTIC_PASSWORD": password}
    argv = ["restic", "--no-cache", "-q", "-r", location, *words]
    return subprocess.run(argv, env=environment, check=True, stdout=subprocess.PIPE, **options).stdout


def encrypted(key, encryption_key, data):
    """restic's format: IV, AES-256-CTR, Poly1305-AES."""
    k, r, iv = key[:16], key[16:], os.urandom(16)
    text = Cipher(algorithms.AES(encryption_key), modes.CTR(iv)).encryptor().update(data)
    s = Cipher(algorithms.AES(k), modes.ECB()).encryptor().update(iv)
    return iv + text + Poly1305.generate_tag(r + s, text)


def store(directory, content):
    (directory / sha256(content).hexdigest()).write_bytes(content)


@pytest.fixture(scope="module")
def template(tmp_path_factory):
    """An empty repository and its master key. Its password is quick to check: restic's own choice takes half a second
    of CPU time for each command."""
    plain_restic(location := tmp_path_factory.mktemp("repository"), "init")
    master = plain_restic(location, "cat", "masterkey")
    (slow,) = (location / "keys").iterdir()
    salt = os.urandom(64)
    key = scrypt(b"secret", salt=salt, n=16, r=1, p=1, dklen=64)
    data = b64encode(encrypted(key[32:], key[:32], master)).decode()
    fields = json.loads(slow.read_text()) | {"N": 16, "r": 1, "p": 1, "salt": b64encode(salt).decode(), "data": data}
    slow.unlink()
    store(location / "keys", json.dumps(fields).encode())
    return location, json.loads(master)


@pytest.fixture
def location(template, tmp_path):
    return shutil.copytree(template[0], tmp_path / "repository")


def order(location, credentials=b"RESTIC_PASSWORD=secret", **more):
    repository = Repository(location=str(location), credentials=credentials)
    fields = {"id": "run", "name": "db.1", "volumes": ["data"], "max_freeze_ns": 30 * NS}
    return BackupOrder(repository=repository, **fields | more)


async def snapshots(node, location):
    return await node.restores.snapshots(order(location).repository)


async def restore(node, location, snapshot, **names):
    wanted = RestoreOrder(snapshot=snapshot, names=names or {"data": "new"}, replace=True)
    return await node.restores.restore(order(location).repository, wanted)


async def test_a_backup_restores_the_volume_and_retention_spares_other_swarms(node, location):
    fill(source := await volume(node))
    expected = describe_tree(source)
    first = await node.backups.run(order(location, owner="old"))
    (source / "acl").unlink()
    newest = [await node.backups.run(order(location, owner="new", keep={"last": 1})) for _ in range(2)][-1]
    listed = {
        (snapshot.id, snapshot.owner, snapshot.files, snapshot.size >> 20)
        for snapshot in await snapshots(node, location)
    }
    assert listed == {(first.snapshot, "old", 6, 8), (newest.snapshot, "new", 5, 8)}
    (old,) = await restore(node, location, first.snapshot)
    assert describe_tree(source) == expected
    assert node.local.store.find("data").labels == {"team": "shop"}
    assert not (node.local.store.data(old) / "acl").exists()
    assert node.local.store.find(old).labels[OLD_COPY_LABEL] == "data", "it keeps the old data from a prune"
    with pytest.raises(Upstream, match="wrong password"):
        await node.backups.run(order(location, b"RESTIC_PASSWORD=other"))
    plain_restic(location, "check")


async def test_a_backup_after_an_accident_keeps_the_good_snapshot_of_the_same_day(node, location):
    file, made = (await volume(node)) / "file", []
    for text in ("good", "damaged"):
        file.write_text(text)
        made.append((await node.backups.run(order(location, keep={"daily": 7, "weekly": 4}))).snapshot)
    await restore(node, location, made[0])
    assert (node.local.store.data("data") / "file").read_text() == "good"


async def test_extra_snapshots_displace_only_old_ones_of_their_kind(node, location, tmp_path):
    ((await volume(node)) / "file").write_text("good")
    scheduled = await node.backups.run(order(location, keep={"last": 1}))
    (like,) = await snapshots(node, location)
    old = replace(like, time=like.time - 8 * 24 * 3600 * NS, volumes=["old"], files=0, is_extra=True)
    (tmp_path / "old").mkdir()
    await Restic(order(location).repository, tmp_path / "cache").back_up(tmp_path, old)

    extra = [await node.backups.run(order(location, keep={"last": 1}, is_extra=True)) for _ in range(2)]
    listed = await snapshots(node, location)
    assert [snapshot.id for snapshot in listed] == [report.snapshot for report in (scheduled, *extra)]
    assert {snapshot.data for snapshot in listed} == {like.data}, "a restore takes them for other data"


async def test_snapshots_of_the_same_second_keep_their_order(location, tmp_path):
    restic = Restic(order(location).repository, tmp_path / "cache")
    (tmp_path / "data").mkdir()
    second = 1_800_000_000 * NS
    times = [second + fraction for fraction in (999_999_999, 0, 20_000_000, 100_000_000)]
    made = {}
    for time in times:
        contents = Snapshot(id="", name="db.1", time=time, volumes=["data"], files=0)
        made[time] = await restic.back_up(tmp_path, contents)
    assert [(snapshot.time, snapshot.id) for snapshot in await restic.snapshots()] == sorted(made.items())

    await restic.forget(Snapshot(id="", name="db.1", time=0, volumes=[]), {"last": 1})
    assert [snapshot.id for snapshot in await restic.snapshots()] == [made[max(times)]]


async def test_retention_spares_the_snapshots_of_earlier_volumes_and_of_release_0_2_0(node, location, tmp_path):
    (tmp_path / "data").mkdir()
    (tmp_path / "data/file").write_text("of 0.2.0")
    plain_restic(location, "backup", "--host=db.1", "--tag=shoal,owner=manual", "data", cwd=tmp_path)
    ((await volume(node)) / "file").write_text("data")
    await node.backups.run(order(location, owner="manual", keep={"last": 1}))
    await node.local.store.remove("data")
    (other := (await volume(node)) / "other").touch()
    await node.backups.run(order(location, owner="manual", keep={"last": 1}))
    other.unlink()
    assert "no files" in (await node.backups.run(order(location, owner="manual", keep={"last": 1}))).notice
    found = await snapshots(node, location)
    assert sorted(snapshot.files for snapshot in found) == [-1, 0, 1, 1]
    await restore(node, location, next(snapshot.id for snapshot in found if snapshot.files < 0))
    assert (node.local.store.data("data") / "file").read_text() == "of 0.2.0"


async def test_a_missing_or_changed_repository_is_an_error(node, location, tmp_path):
    await volume(node)
    with pytest.raises(InvalidArgument, match="does not exist"):
        await node.backups.run(order(tmp_path / "absent"))
    made = await node.backups.run(order(location))
    with pytest.raises(Conflict, match="is not the repository of the earlier backups"):
        await node.backups.run(order(location, repository_id="another"))
    (empty := tmp_path / "mount point").mkdir()
    with pytest.raises(Conflict, match="is missing"):  # the service has a snapshot of release 0.2.0
        await node.backups.run(order(empty, repository_exists=True))
    shutil.rmtree(location)
    location.mkdir()
    with pytest.raises(Conflict, match="is missing"):
        await node.backups.run(order(location))
    assert not [*location.iterdir(), *empty.iterdir()]
    assert (await node.backups.run(order(location, new_repository=True))).repository_id != made.repository_id


async def test_backup_disks_can_be_rotated_at_one_mount_point(node, location, tmp_path):
    await volume(node)
    first = await node.backups.run(order(location))
    location.rename(tmp_path / "first")
    location.mkdir()
    await node.backups.run(order(location, new_repository=True))
    location.rename(tmp_path / "second")
    (tmp_path / "first").rename(location)
    assert (await node.backups.run(order(location))).repository_id == first.repository_id


@pytest.mark.parametrize(("status", "reason"), [(403, "Access Denied"), (404, "there is no repository")])
async def test_a_wrong_key_is_not_a_missing_repository(node, status, reason):
    async def respond(request):
        return web.Response(status=status)

    keys = b"RESTIC_PASSWORD=secret\nAWS_ACCESS_KEY_ID=id\nAWS_SECRET_ACCESS_KEY=key\nAWS_DEFAULT_REGION=us-east-1\n"
    async with RawTestServer(respond, host="127.0.0.1") as server:
        wanted = order(f"s3:http://127.0.0.1:{server.port}/bucket", keys, repository_exists=True)
        with pytest.raises(Upstream, match=reason):
            await node.restores.snapshots(wanted.repository)
        await volume(node)
        with pytest.raises((Upstream, Conflict), match=reason if status == 403 else "is missing"):
            await node.backups.run(wanted)


async def test_the_error_for_a_stored_location_shows_no_part_of_its_password(node):
    await volume(node)
    with pytest.raises(InvalidArgument, match="has a user or password") as caught:
        await node.backups.run(order("s3:https://key:hunter/two@127.0.0.1/bucket"))
    assert "hunter" not in str(caught.value)


def lock(location, master, *, exclusive, **others):
    """As a restic on another host leaves it when that host dies."""
    fields = {"time": datetime.now(UTC).isoformat(), "exclusive": exclusive, "hostname": "dead-host", "pid": 4711}
    keys = [b64decode(encoded) for encoded in (master["mac"]["k"], master["mac"]["r"], master["encrypt"])]
    store(location / "locks", encrypted(keys[0] + keys[1], keys[2], json.dumps(fields | others).encode()))


async def test_a_stale_lock_is_named_postpones_retention_and_blocks_no_restore(node, location, template):
    ((await volume(node)) / "file").write_text("data")
    lock(location, template[1], exclusive=False)
    made = await node.backups.run(order(location, keep={"last": 1}))
    assert made.error == ""
    assert "PID 4711 on dead-host" in made.notice
    lock(location, template[1], exclusive=True)
    await restore(node, location, made.snapshot)
    shown = asyncio.Queue()
    async with run_alongside(node.backups.run(order(location), Observer(waiting=shown.put))):
        assert "locked exclusively by PID 4711 on dead-host" in await shown.get()


async def test_a_lock_from_before_a_power_loss_ends_no_program_that_now_has_its_id(node, location, template):
    ((await volume(node)) / "file").write_text("data")
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as program:
        lock(location, template[1], exclusive=False, hostname=socket.gethostname(), pid=program.pid)
        made = await node.backups.run(order(location, keep={"last": 1}))
        assert program.poll() is None
        assert f"PID {program.pid}" in made.notice
    made = await node.backups.run(order(location, keep={"last": 1}))
    assert made.notice == "", "a lock without a process is removed at once"


async def test_restic_sees_only_its_directories_and_a_restore_cannot_change_the_repository(
    location, tmp_path, monkeypatch
):
    """A script in place of restic tries what restic could."""
    (tmp_path / "marker").write_text("of the host")
    script = tmp_path / "prefix/bin/restic"
    script.parent.mkdir(parents=True)
    script.write_text(
        f"#!/bin/sh\ncat {tmp_path}/marker >marker; cat {location}/config >config\n"
        f"touch {tmp_path}/written {location}/written; exit 0\n"
    )
    script.chmod(0o755)
    monkeypatch.setenv("PATH", f"{script.parent}:{os.environ['PATH']}")
    (target := tmp_path / "target").mkdir()
    await Restic(order(location).repository, tmp_path / "cache").restore("snapshot", [], target)
    assert (target / "config").read_bytes() == (location / "config").read_bytes()
    assert (target / "marker").read_text() == ""
    assert list(tmp_path.rglob("written")) == []


async def test_a_repository_whose_parts_are_links_to_another_disk(node, location, tmp_path):
    disk = location.rename(tmp_path / "disk")
    location.mkdir()
    for part in disk.iterdir():
        (location / part.name).symlink_to(part)
    ((await volume(node)) / "file").write_text("content")
    made = await node.backups.run(order(location))
    assert plain_restic(disk, "dump", made.snapshot, "/data/file") == b"content"
    (node.local.store.data("data") / "file").unlink()
    await restore(node, location, made.snapshot)
    assert (node.local.store.data("data") / "file").read_text() == "content"


async def test_a_repository_whose_files_are_links_to_another_disk(node, location, tmp_path):
    """The second snapshot has no copy of the content, so its restore needs the linked files."""
    file = (await volume(node)) / "file"
    file.write_text("content")
    await node.backups.run(order(location))
    disk = (location / "data").rename(tmp_path / "disk")
    shutil.copytree(disk, location / "data", copy_function=os.symlink)
    made = await node.backups.run(order(location, keep={"last": 1}))
    assert "cannot prune the symbolic links" in made.error
    assert len(await snapshots(node, location)) == 2
    file.unlink()
    await restore(node, location, made.snapshot)
    assert (node.local.store.data("data") / "file").read_text() == "content"

    ((await volume(node, "other")) / "file").write_text("other")
    min(disk.glob("*/*"), key=lambda path: path.stat().st_size).write_bytes(b"")
    with pytest.raises(Damaged, match="unexpected file size"):
        await node.backups.run(order(location, volumes=["other"]))


async def test_a_backup_fails_while_the_disk_with_the_data_files_is_not_mounted(node, location, tmp_path):
    """Its index would name files that the disk hides later, so the next backup could not be restored either."""
    directory = await volume(node)
    (directory / "first").write_text("first")
    await node.backups.run(order(location))
    disk = (location / "data").rename(tmp_path / "disk")
    (location / "data").mkdir()
    (directory / "second").write_text("second")
    with pytest.raises(InvalidArgument, match="Mount its disk"):
        await node.backups.run(order(location))
    disk.replace(location / "data")
    made = await node.backups.run(order(location))
    assert plain_restic(location, "dump", made.snapshot, "/data/second") == b"second"


async def test_a_backup_with_some_data_files_missing_fails_and_removes_no_snapshot(node, location, tmp_path):
    """`data` was copied to a new disk, and the old files are still below its mount point."""
    directory, data = await volume(node), location / "data"
    (directory / "first").write_text("first")
    await node.backups.run(order(location))
    below_mount_point = shutil.copytree(data, tmp_path / "below")
    (directory / "second").write_text("second")
    good = await node.backups.run(order(location))

    disk = data.rename(tmp_path / "disk")
    below_mount_point.rename(data)
    (directory / "third").write_text("third")
    with pytest.raises(Damaged, match="mount its disk"):
        await node.backups.run(order(location, keep={"last": 1}))

    # The disk hides what the failed backup has written.
    data.rename(below_mount_point)
    disk.rename(data)
    with pytest.raises(Damaged, match="the files that its mount point hides"):
        await node.backups.run(order(location, keep={"last": 1}))
    assert plain_restic(location, "dump", good.snapshot, "/data/second") == b"second"

    shutil.copytree(below_mount_point, data, dirs_exist_ok=True)
    made = await node.backups.run(order(location, keep={"last": 1}))
    assert not made.error
    assert plain_restic(location, "dump", made.snapshot, "/data/third") == b"third"


@pytest.mark.parametrize(("killed_checks", "snapshots_left"), [(1, 1), (2, 2)])
async def test_snapshots_are_removed_only_after_a_check_has_passed(
    node, location, monkeypatch, killed_checks, snapshots_left
):
    ((await volume(node)) / "file").write_text("data")
    await node.backups.run(order(location))
    run_program, kills = programs.output, [(137, b"", "")] * killed_checks

    async def output(argv, *arguments, **options):
        if "check" in argv and kills:
            return kills.pop()
        return await run_program(argv, *arguments, **options)

    monkeypatch.setattr(programs, "output", output)
    failure = pytest.raises(Upstream, match="is marked as failed: restic check failed: exit code 137")
    with failure if killed_checks == 2 else contextlib.nullcontext():
        await node.backups.run(order(location, keep={"last": 1}))
    assert len(await snapshots(node, location)) == snapshots_left


async def test_a_failed_backup_is_marked_displaces_no_good_snapshot_and_can_be_restored(node, location, tmp_path):
    file = (await volume(node)) / "file"
    file.write_bytes(os.urandom(100_000))
    good = await node.backups.run(order(location))
    lost = max(location.glob("data/*/*"), key=lambda path: path.stat().st_size)
    lost.rename(tmp_path / "lost")
    file.write_text("second")
    with pytest.raises(Damaged) as caught:
        await node.backups.run(order(location))
    (failed,) = (snapshot.id for snapshot in await snapshots(node, location) if snapshot.failed)
    assert caught.value.message.startswith(f"snapshot {failed} may not restore, and is marked as failed")

    (tmp_path / "lost").rename(lost)
    last = await node.backups.run(order(location, keep={"last": 2}))
    assert {snapshot.id for snapshot in await snapshots(node, location)} == {good.snapshot, failed, last.snapshot}
    file.unlink()
    await restore(node, location, failed)
    assert (node.local.store.data("data") / "file").read_text() == "second"


async def test_a_check_of_linked_files_fails_whatever_the_words_of_its_error(node, location, tmp_path, monkeypatch):
    ((await volume(node)) / "file").write_text("data")
    await node.backups.run(order(location))
    disk = (location / "data").rename(tmp_path / "disk")
    shutil.copytree(disk, location / "data", copy_function=os.symlink)
    run_program = programs.output

    async def output(argv, *arguments, **options):
        code, data, errors = await run_program(argv, *arguments, **options)
        return (1, data, f"{errors}a new kind of fault\n") if "check" in argv else (code, data, errors)

    monkeypatch.setattr(programs, "output", output)
    with pytest.raises(Upstream, match="restic check failed: a new kind of fault"):
        await node.backups.run(order(location))


async def test_an_emptied_data_file_fails_backups_and_restores_whose_advice_then_works(node, location):
    file = (await volume(node)) / "file"
    file.write_text("first")
    first = await node.backups.run(order(location))
    file.write_bytes(content := os.urandom(100_000))
    second = await node.backups.run(order(location))
    max((location / "data").glob("*/*"), key=lambda path: path.stat().st_size).write_bytes(b"")
    with pytest.raises(Damaged, match=r"unexpected file size.*restic repair index"):
        await node.backups.run(order(location))

    # The repair comes first here, because restic would retry the short file for minutes.
    plain_restic(location, "rebuild-index")
    advice = f"snapshot {second.snapshot} did not restore.*--snapshot {first.snapshot}.*repair index.*a new repository"
    with pytest.raises(Upstream, match=advice):
        await restore(node, location, second.snapshot)
    await restore(node, location, first.snapshot)
    file = node.local.store.data("data") / "file"
    assert file.read_text() == "first"

    file.write_bytes(content)
    repaired = await node.backups.run(order(location))
    assert plain_restic(location, "dump", repaired.snapshot, "/data/file") == content


async def test_the_check_after_a_backup_reads_no_earlier_snapshot(node, location):
    """Otherwise it would take longer with each one. A whole check fails for a snapshot whose listing is gone."""
    ((await volume(node)) / "file").write_text("data")
    await node.backups.run(order(location))
    for path in [*location.glob("data/*/*"), *location.glob("index/*")]:
        path.unlink()
    store(location / "data/00", b"")  # a repository without any data file counts as not mounted
    ((await volume(node, "other")) / "file").write_text("other")
    assert (await node.backups.run(order(location, volumes=["other"]))).snapshot
    with pytest.raises(Upstream):
        await Restic(order(location).repository, node.backups._cache).check()


async def test_a_lock_names_a_process_of_the_host_and_an_interrupted_restic_removes_it(node, location):
    ((await volume(node)) / "file").write_text("data")
    await node.backups.run(order(location))
    (index,) = (location / "index").iterdir()
    index.unlink()
    os.mkfifo(index)  # the check waits for it, with its lock
    async with run_alongside(Restic(order(location).repository, node.backups._cache).check()):
        writer = await asyncio.to_thread(os.open, index, os.O_WRONLY)  # returns once restic reads
        (held,) = (location / "locks").iterdir()
        pid = json.loads(plain_restic(location, "cat", "--no-lock", "lock", held.name))["pid"]
        assert Path(f"/proc/{pid}/comm").read_text() == "restic\n"
    os.close(writer)
    assert list((location / "locks").iterdir()) == []


def damage(location):
    pack = max((location / "data").glob("*/*"), key=lambda path: path.stat().st_size)
    with open(pack, "r+b") as file:
        file.seek(1000)
        file.write(b"damage")


async def test_a_backup_to_storage_that_hangs_fails_and_the_next_one_runs(node, location, monkeypatch):
    ((await volume(node)) / "file").write_text("data")
    await node.backups.run(order(location))
    (index,) = (location / "index").iterdir()
    content = index.read_bytes()
    shutil.rmtree(node.backups._cache)
    index.unlink()
    os.mkfifo(index)  # a read waits forever, as on a server that has stopped
    with monkeypatch.context() as patch:
        patch.setattr(watchdog, "STALL_S", 2.0)
        with pytest.raises(Upstream, match=f"restic backup made no progress for 2 s: the repository {location}"):
            await node.backups.run(order(location))
    index.unlink()
    index.write_bytes(content)
    assert not (await node.backups.run(order(location, keep={"last": 1}))).error


async def test_a_check_finds_a_damaged_repository(node, location):
    ((await volume(node)) / "file").write_bytes(os.urandom(100_000))
    check = order(location, check=(await node.backups.run(order(location))).snapshot)
    assert (await node.backups.run(check)).done
    damage(location)
    with pytest.raises(Upstream, match="restic restore failed"):
        await node.backups.run(check)
    assert node.copies.ids() == []


async def test_a_restore_fails_if_an_old_restic_ignores_an_error(node, location, monkeypatch):
    async def output(argv, *arguments, **options):
        code, data, errors = await real(argv, *arguments, **options)
        return code, data, errors + "ignoring error for /data/file: input/output error" * ("restore" in argv)

    await volume(node)
    made, real = await node.backups.run(order(location)), programs.output
    monkeypatch.setattr(programs, "output", output)
    with pytest.raises(Upstream, match="restic restore failed: ignoring error"):
        await restore(node, location, made.snapshot)


async def test_a_snapshot_that_differs_from_the_checked_copy_is_not_restored(node, location):
    ((await volume(node)) / "file").write_text("right")

    async def change_the_copy():
        (copy,) = node.local.store.root.glob(".copies/*/a/data/file")
        copy.write_text("wrong")

    made = await node.backups.run(order(location), Observer(await_turn=change_the_copy))
    with pytest.raises(Internal, match="differ from those that were backed up"):
        await restore(node, location, made.snapshot)
    assert [volume.name for volume in node.local.store.all()] == ["data"]


async def test_a_bind_mount_is_backed_up_and_restored_into_a_volume(node, location, tmp_path):
    (uploads := tmp_path / "uploads").mkdir()
    (uploads / "file").write_text("saved")
    (uploads / "link").symlink_to(os.fsdecode(b"\xff"))
    name = bind_name("/srv/uploads")
    made = await node.backups.run(order(location, volumes=[], binds={name: str(uploads)}))
    assert "is not UTF-8" in made.notice
    (uploads / "file").write_text("later")
    await restore(node, location, made.snapshot, **{name: "new"})
    assert [(directory / "file").read_text() for directory in (node.local.store.data("new"), uploads)] == [
        "saved",
        "later",
    ]
    with pytest.raises(InvalidArgument, match="contains Shoal's data root"):
        await node.backups.run(order(location, volumes=[], binds={name: str(tmp_path)}))


async def test_a_node_runs_two_backups_at_once_plus_one_that_holds_the_repository(node, location):
    await volume(node)
    ready, turn = asyncio.Queue(), asyncio.Event()

    async def await_turn():
        ready.put_nowait(len(node.copies.ids()))
        await turn.wait()

    runs = asyncio.gather(*(node.backups.run(order(location, name=n), Observer(await_turn=await_turn)) for n in "abc"))
    await ready.get()
    assert await ready.get() == backups.AT_ONCE == 2
    (granted := asyncio.Event()).set()  # before a restart of the daemon, and the others now wait for this run
    async with asyncio.timeout(DEADLINE_S):
        assert (await node.backups.run(order(location, name="d"), Observer(turn=granted))).snapshot
    turn.set()
    assert len({run.snapshot for run in await runs}) == 3


async def test_cr_line_ends_are_no_part_of_the_password_and_repositories_of_0_2_0_still_open(node, location, tmp_path):
    await volume(node)
    credentials = b"RESTIC_PASSWORD=secret\rAWS_DEFAULT_REGION=x\r"
    await node.backups.run(order(location, credentials))
    plain_restic(earlier := tmp_path / "earlier", "init", password="secret\rAWS_DEFAULT_REGION=x")
    assert await node.restores.snapshots(order(earlier, credentials).repository) == []


@pytest.mark.parametrize("password", ["secret", "secret  # note"])
async def test_a_repository_opens_whether_or_not_its_password_has_the_comment_of_its_line(node, tmp_path, password):
    plain_restic(repository := tmp_path / "existing", "init", password=password)
    credentials = b"RESTIC_PASSWORD=secret  # note\n"
    assert await node.restores.snapshots(order(repository, credentials).repository) == []


async def test_with_reflinks_the_local_copy_takes_no_space(location, tmp_path):
    """The volume fills more than half of the disk."""
    image = tmp_path / "disk"
    if "xfs" not in Path("/proc/filesystems").read_text().split():
        pytest.skip("XFS is not loaded in this kernel")
    subprocess.run([XFS_TOOLS / "mkfs.xfs", "-q", "-d", f"file,name={image},size=300m"], check=True)
    with mounted(tmp_path / "root", "-o", "loop", image) as root:
        if not has_reflinks(root):
            pytest.skip("this kernel cannot make reflinks across mounts")
        async with node_in(root) as node:
            fill(source := await volume(node))
            (source / "large").write_bytes(os.urandom(1 << 20) * 150)

            async def compare():
                (copy,) = node.local.store.root.glob(".copies/*/a/data")
                assert describe_tree(copy) == describe_tree(source)

            made = await node.backups.run(order(location), Observer(await_turn=compare))
            assert made.notice == ""
    assert plain_restic(location, "dump", made.snapshot, "/data/dir/file") == b"content"


async def test_the_sites_retention_removes_only_default_snapshots(node, location):
    ((await volume(node)) / "file").write_text("data")
    labelled = await node.backups.run(order(location))
    made = [await node.backups.run(order(location, is_default=True, keep={"last": 1})) for _ in range(2)]
    listed = [(snapshot.id, snapshot.is_default) for snapshot in await snapshots(node, location)]
    assert listed == [(labelled.snapshot, False), (made[1].snapshot, True)]
    await node.backups.run(order(location, keep={"last": 1}))
    assert [snapshot.is_default for snapshot in await snapshots(node, location)] == [True, False]


async def test_a_check_marks_the_snapshots_that_need_a_damaged_file(node, location):
    source = await volume(node)
    (source / "old").write_text("intact")
    good = (await node.backups.run(order(location))).snapshot
    (source / "file").write_bytes(os.urandom(100_000))
    for _ in range(2):
        await node.backups.run(order(location))
    check = order(location, share=(1, 1))
    assert (await node.backups.run(check)).done
    damage(location)
    with pytest.raises(Damaged):
        await node.backups.run(check)
    assert [snapshot.damaged for snapshot in await snapshots(node, location)] == [False, True, True]
    known = (await node.backups.run(order(location, is_damaged=True))).snapshot
    assert [(one.id, one.damaged) for one in await snapshots(node, location)][-1] == (known, True)

    shares_it = (await node.backups.run(order(location))).snapshot
    with pytest.raises(Damaged, match=f"pass --snapshot {good}"):
        await restore(node, location, shares_it)
    (source / "file").unlink()
    await node.backups.run(order(location, is_damaged=True))
    assert not (await snapshots(node, location))[-1].damaged


@pytest.mark.parametrize("small", ["node", "repository"])
async def test_a_default_backup_stays_below_the_alert_of_a_disk(location, tmp_path, small):
    with mounted(tmp_path / "small", "-t", "tmpfs", "-o", "size=40m", "none") as disk:
        location = shutil.copytree(location, disk / "repository") if small == "repository" else location
        async with node_in(disk if small == "node" else tmp_path) as node:
            file = (await volume(node)) / "file"
            file.write_bytes(os.urandom((19 if small == "node" else 37) << 20))  # it would fit, but raise the alert
            with pytest.raises(Unavailable, match="not enough disk space"):
                await node.backups.run(order(location, is_default=True))
            assert (await snapshots(node, location), node.copies.ids()) == ([], [])
            file.write_bytes(os.urandom(10 << 20))
            assert (await node.backups.run(order(location, is_default=True))).snapshot


async def test_a_default_backup_ends_when_its_disk_gets_tight_meanwhile(tmp_path):
    async def fill_and_wait():
        (disk / "other").write_bytes(bytes(37 << 20))
        await asyncio.Event().wait()

    with mounted(tmp_path / "small", "-t", "tmpfs", "-o", "size=40m", "none") as disk:
        assert await headroom.guard(asyncio.sleep(0, "done"), [(disk, "the copy")]) == "done"
        with pytest.raises(Unavailable, match="the copy would leave its disk nearly full"):
            await headroom.guard(fill_and_wait(), [(disk, "the copy")])


async def test_a_default_backup_freezes_nothing_if_the_limit_is_too_short(node, location, monkeypatch):
    async def late(mode):
        raise Unavailable("too long")

    async def one_user(source, volumes):
        return True

    ((await volume(node)) / "file").write_text("data")
    assert (await node.backups.run(order(location, is_default=True, max_freeze_ns=1))).snapshot, "nothing runs"
    monkeypatch.setattr(Source, "would_freeze", one_user)
    with pytest.raises(Unavailable, match=r"was not frozen. The largest changed files are 'data/file' \(4 ?B\)"):
        await node.backups.run(order(location, is_default=True, max_freeze_ns=1))
    assert (await node.backups.run(order(location, is_default=True))).snapshot
    with pytest.raises(backups.FreezeTimedOut):
        await backups._run_frozen_pass(
            order(location, is_default=True, max_freeze_ns=1), SimpleNamespace(run_pass=late, largest_changes=[])
        )
    source = SimpleNamespace(last_pass_s=20, would_freeze=lambda volumes: one_user(None, volumes))
    replica = SimpleNamespace(found_few_changes=True, largest_changes=[])
    await backups._require_short_freeze(order(location), source, replica)
    with pytest.raises(Unavailable, match="above half the freeze limit"):
        await backups._require_short_freeze(order(location, freeze_timed_out=True), source, replica)


async def test_a_directory_is_restored_only_where_there_is_no_data(node, location, tmp_path):
    (source := tmp_path / "uploads").mkdir()
    fill(source)
    made = await node.backups.run(order(location, volumes=[], binds={"up": str(source)}))

    async def restore_to(path):
        wanted = RestoreOrder(snapshot=made.snapshot, names={"up": ""}, directory=str(path))
        await node.restores.restore_directory(order(location).repository, wanted)

    (checkout := tmp_path / "clone/uploads").mkdir(parents=True)
    (checkout / ".gitkeep").touch()
    (tmp_path / "new").mkdir()
    os.chown(tmp_path / "new", 1234, 1234)
    for path in (tmp_path / "new/shop/uploads", checkout):
        await restore_to(path)
        assert describe_tree(path) == describe_tree(source)
    assert os.listdir(tmp_path / "new/shop") == ["uploads"]
    assert (tmp_path / "new/shop").stat().st_uid == 1234
    for known in (source, checkout):  # one has survived, and one is restored
        (known / "newer").write_text("data")
        await restore_to(known)
        assert (known / "newer").exists()
    shutil.rmtree(checkout)
    checkout.mkdir()
    (checkout / "tracked").write_text("of a checkout")
    with pytest.raises(Conflict, match=f"not those of snapshot {made.snapshot}"):
        await restore_to(checkout)
    subprocess.run(["cp", "-a", tmp_path / "new/shop/uploads", tmp_path / "copy"], check=True)
    await restore_to(tmp_path / "copy")
    (tmp_path / "link").symlink_to(tmp_path / "new")
    with pytest.raises(Conflict, match="symbolic link"):
        await restore_to(tmp_path / "link/other")


@pytest.mark.parametrize("keep", [{"last": 1}, {}])
async def test_an_aborted_default_backup_frees_its_space_in_the_repository(location, tmp_path, keep):
    with mounted(tmp_path / "small", "-t", "tmpfs", "-o", "size=100m", "none") as disk:
        location = shutil.copytree(location, disk / "repository")
        async with node_in(tmp_path) as node:
            file = (await volume(node)) / "file"
            file.write_text("small")
            await node.backups.run(order(location, is_default=True))
            file.write_bytes(os.urandom(120 << 20))
            (unused := location / "data/00" / ("0" * 64)).parent.mkdir(exist_ok=True)
            unused.write_text("in no index")
            with pytest.raises((Unavailable, Upstream), match="space"):
                await node.backups.run(order(location, is_default=True, repository_exists=True, keep=keep))
            assert unused.exists() is not bool(keep)
            if not keep:
                return
            assert shutil.disk_usage(disk).used < 25 << 20
            file.write_text("small again")
            assert not (await node.backups.run(order(location, is_default=True, keep={"last": 1}))).error
            assert len(await snapshots(node, location)) == 1


async def test_the_writers_of_a_directory_include_those_through_links_and_parents(node, tmp_path, monkeypatch):
    (uploads := tmp_path / "shop/uploads").mkdir(parents=True)
    (tmp_path / "link").symlink_to(uploads)
    sources = {"link": tmp_path / "link", "parent": uploads.parent, "beside": tmp_path / "shop/other", "host": "/"}

    async def containers(filters):
        mounts = {name: SimpleNamespace(type="bind", rw=True, source=str(path)) for name, path in sources.items()}
        return [SimpleNamespace(id=name, mounts=[mount]) for name, mount in mounts.items()]

    monkeypatch.setattr(node.local._containers, "list", containers)
    assert await node.local.list_writers([uploads]) == ["link", "parent"]
