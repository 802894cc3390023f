"""Where a build puts things: directories behind links that lead nowhere yet, and names of downloaded files."""

import os
import tarfile
from collections.abc import Iterator
from pathlib import Path

import pytest
from aiohttp import web

from api.errors import InvalidArgument
from base.offload import Pool
from worker.engine.builder.downloads import download
from worker.engine.builder.steps.copying import copy, make_directories
from worker.engine.builder.steps.fileattrs import FileAttrs
from worker.engine.builder.steps.sources import find_sources

pytestmark = [pytest.mark.root, pytest.mark.skipif(os.geteuid() != 0, reason="owners need root")]


@pytest.fixture
def root(tmp_path: Path) -> Iterator[int]:
    home = tmp_path / "root"
    (home / "a").mkdir(parents=True)
    (home / "file").touch()
    for name, target in {
        "absolute": "/data/x",
        "relative": "data/y",
        "a/up": "../up/z",
        "climb": "../../../far/side",
        "second": "absolute",
        "loop": "loop",
        "through": "/file/x",
    }.items():
        (home / name).symlink_to(target)
    fd = os.open(home, os.O_RDONLY | os.O_DIRECTORY)
    yield fd
    os.close(fd)
    assert sorted(path.name for path in tmp_path.iterdir()) == ["root"], "nothing was made outside"


@pytest.mark.parametrize(
    ("path", "made"),
    [
        ("/absolute", "data/x"),
        ("/absolute/deep/er", "data/x/deep/er"),
        ("/relative/deep", "data/y/deep"),
        ("/a/up", "up/z"),
        ("/a/./up//w", "up/z/w"),
        ("/climb", "far/side"),
        ("/second/deep", "data/x/deep"),
        ("/new/er", "new/er"),
    ],
)
def test_the_target_of_a_dangling_symlink_is_created(root: int, tmp_path: Path, path: str, made: str) -> None:
    for _ in range(2):
        make_directories(root, path, (5, 6))
        found = os.stat(tmp_path / "root" / made)
        assert (found.st_uid, found.st_gid, found.st_mode & 0o7777) == (5, 6, 0o755)


@pytest.mark.parametrize("path", ["/file", "/file/x", "/through", "/loop", "/loop/x", "/" + "n" * 300, "/nul\0"])
def test_make_directories_refuses_an_impossible_path(root: int, path: str) -> None:
    with pytest.raises(InvalidArgument, match="cannot make directory"):
        make_directories(root, path, (0, 0))


@pytest.mark.parametrize(("archived", "owner"), [(None, (5, 6)), ((7, 8), (7, 8))])
def test_owners_of_an_archives_files(
    root: int, tmp_path_factory: pytest.TempPathFactory, archived: tuple[int, int] | None, owner: tuple[int, int]
) -> None:
    home = tmp_path_factory.mktemp("context")
    member = tarfile.TarInfo("f")
    member.uid, member.gid = 5, 6
    with tarfile.open(home / "a.tar", "w") as archive:
        archive.addfile(member)
    context = os.open(home, os.O_RDONLY | os.O_DIRECTORY)
    (source,) = find_sources(context, "a.tar", what="ADD", unpack=True, from_context=True)
    copy(source, root, "/to/", FileAttrs(archived=archived))
    os.close(context)
    found = os.stat("to/f", dir_fd=root)
    assert (found.st_uid, found.st_gid) == owner


def test_a_name_with_a_nul_is_refused(root: int) -> None:
    (source,) = find_sources(root, "file", what="COPY", unpack=False, from_context=True)
    with pytest.raises(InvalidArgument, match="failed to copy"):
        copy(source, root, "/a\0b", FileAttrs())


@pytest.mark.parametrize(
    ("asked", "header", "name"),
    [
        ("/app.txt", "", "app.txt"),
        ("/app.txt", 'attachment; filename="other.txt"', "app.txt"),
        ("/files/?id=7", 'attachment; filename="said.txt"', "said.txt"),
        ("/files/?id=7", "attachment; filename*=UTF-8''s%C3%A4id.txt", "säid.txt"),
        ("/files/?id=7", 'attachment; filename="../../up"', "up"),
        ("/files/?id=7", "", "123"),
    ],
)
async def test_a_download_is_named_after_the_requested_url(tmp_path: Path, asked: str, header: str, name: str) -> None:
    async def redirect(_request: web.Request) -> web.StreamResponse:
        raise web.HTTPFound("/blob/123")

    async def blob(_request: web.Request) -> web.StreamResponse:
        response = web.Response(body=b"content", headers={"Content-Disposition": header} if header else {})
        response.enable_compression()  # for a client that says that it takes compressed answers
        return response

    app = web.Application()
    app.router.add_get("/blob/123", blob)
    app.router.add_get("/{rest:.*}", redirect)
    runner = web.AppRunner(app)
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", 0).start()
    disk = Pool("disk", 1)
    try:
        found = await download(f"http://127.0.0.1:{runner.addresses[0][1]}{asked}", tmp_path / "file", disk)
    finally:
        disk.close()
        await runner.cleanup()
    assert (found.name, (tmp_path / "file").read_bytes()) == (name, b"content")
