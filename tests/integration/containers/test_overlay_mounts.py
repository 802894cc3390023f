"""Overlays of many layers, the kernel's new way and the one before: with the same files in them."""

import os
import threading
from pathlib import Path

import pytest

from worker.engine.files import limits
from worker.engine.syscalls import mounts

pytestmark = [pytest.mark.root, pytest.mark.skipif(os.geteuid() != 0, reason="mounts need root")]


@pytest.fixture(params=["new", "mount"])
def _way(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv(mounts.OLD_WAY, request.param)


def directories(home: Path, count: int) -> list[Path]:
    """Layers, lowest first, with names as long as the image store's; each hides a file of the one below."""
    layers = []
    for number in range(count):
        layer = home / "layers" / f"{number:064}" / "diff"
        layer.mkdir(parents=True)
        (layer / "top").write_text(str(number))
        (layer / f"of-{number}").touch()
        layers.append(layer)
    for name in ("upper", "work", "merged"):
        (home / name).mkdir()
    return layers


@pytest.mark.parametrize("count", [1, 42, 128, limits.LAYERS_MAX + 1])
@pytest.mark.usefixtures("_way")
def test_as_many_layers_as_an_image_may_have(tmp_path: Path, count: int) -> None:
    layers, merged = directories(tmp_path, count), tmp_path / "merged"
    here = os.getcwd()
    mounts.mount_overlay(layers, tmp_path / "upper", tmp_path / "work", merged)
    try:
        assert (merged / "top").read_text() == str(count - 1)
        assert len(list(merged.iterdir())) == count + 1
        (merged / "top").write_text("new")
        assert (tmp_path / "upper" / "top").read_text() == "new"
    finally:
        mounts.umount(merged)
    assert os.getcwd() == here


@pytest.mark.usefixtures("_way")
def test_a_path_may_have_any_character(tmp_path: Path) -> None:
    home = tmp_path / "a,b:c\\d e"
    home.mkdir()
    mounts.mount_overlay(directories(home, 2), home / "upper", home / "work", home / "merged")
    assert (home / "merged/top").read_text() == "1"
    assert mounts.umount(home / "merged")


@pytest.mark.usefixtures("_way")
def test_a_layer_that_is_missing_is_named_and_nothing_is_left(tmp_path: Path) -> None:
    layers = directories(tmp_path, 2)
    before = (set(os.listdir("/proc/self/fd")), threading.active_count())
    with pytest.raises(OSError, match="not-there"):
        mounts.mount_overlay(
            [*layers, tmp_path / "not-there"], tmp_path / "upper", tmp_path / "work", tmp_path / "merged"
        )
    assert not mounts.umount(tmp_path / "merged")
    assert (set(os.listdir("/proc/self/fd")), threading.active_count()) == before
