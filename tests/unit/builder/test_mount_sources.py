"""The source of `RUN --mount=type=bind` stays in its context, and the cache notices its changes."""

import contextlib
import os
from types import SimpleNamespace

import pytest

from api.errors import InvalidArgument
from worker.engine.builder.dockerfile.mountflags import parse_mounts
from worker.engine.builder.steps import runmounts
from worker.engine.files.openat2 import open_in_root


def test_a_source_that_is_removed_meanwhile_is_not_taken_for_a_link(tmp_path, monkeypatch):
    (tmp_path / "x").touch()
    (tmp_path / "x (deleted)").symlink_to("../outside")
    assert runmounts._resolve_within(tmp_path, "x") == tmp_path / "x"

    def open_and_remove(*arguments):
        descriptor = open_in_root(*arguments)
        (tmp_path / "x").unlink()
        return descriptor

    monkeypatch.setattr(runmounts, "open_in_root", open_and_remove)
    with pytest.raises(InvalidArgument, match="it was removed"):
        runmounts._resolve_within(tmp_path, "x")


def test_mount_points_reveal_no_file_outside_the_image(tmp_path):
    (tmp_path / "image").mkdir()
    (tmp_path / "image/link").symlink_to(tmp_path)
    (tmp_path / "present").touch()
    assert runmounts._find_missing_paths(tmp_path / "image", ["/link/absent", "/link/present"]) == [
        "link/absent",
        "link/present",
    ]


async def describe_mount(context, source):
    """The text by which the cache finds a step that mounts `source` of the build context."""

    async def run(function, *arguments, **options):
        return function(*arguments, **options)

    async def get_context(**_options):
        return context

    tools = SimpleNamespace(disk=SimpleNamespace(run=run))
    job = SimpleNamespace(tools=tools, contexts=SimpleNamespace(get=get_context))
    mounts = parse_mounts([f"type=bind,source={source},target=/b"], "/", str)
    async with contextlib.AsyncExitStack() as stack:
        return await runmounts.RunMounts(SimpleNamespace(job=job, triggered=False), mounts, stack).words()


@pytest.mark.parametrize("source", ["d", "link"])
@pytest.mark.parametrize(
    "change",
    [
        pytest.param(lambda path: path.chmod(0o700), id="mode"),
        pytest.param(lambda path: os.setxattr(path, "user.note", b"1"), id="attribute"),
        pytest.param(
            lambda path: os.chown(path, 7, 7),
            id="owner",
            marks=pytest.mark.skipif(os.geteuid() != 0, reason="changing an owner needs root"),
        ),
    ],
)
async def test_the_cache_notices_a_change_of_the_mounted_directory_itself(tmp_path, source, change):
    directory = tmp_path / "d"
    directory.mkdir(0o755)
    (tmp_path / "link").symlink_to("d")
    before = await describe_mount(tmp_path, source)
    os.utime(directory, (1, 1))
    assert await describe_mount(tmp_path, source) == before
    change(directory)
    assert await describe_mount(tmp_path, source) != before
