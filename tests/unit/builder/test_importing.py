"""Images of root file systems, and instructions that change a configuration without a build."""

import gzip
import os
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from api.errors import InvalidArgument
from tests.unit.images.archives import files, stream
from tests.unit.images.conftest import Host
from worker.engine.builder.dockerfile.instructions import apply_changes
from worker.engine.builder.importing import Importer

pytestmark = [pytest.mark.root, pytest.mark.skipif(os.geteuid() != 0, reason="owners need root")]


@pytest.fixture
async def host(tmp_path: Path) -> AsyncIterator[Host]:
    host = Host(tmp_path / "data")
    await host.open()
    yield host
    await host.shut()


@pytest.mark.promise("images.create.b8", "images.create.b9", "images.create.query.repo")
async def test_import_from_the_request_body(host: Host) -> None:
    messages: list[dict[str, Any]] = []
    archive = gzip.compress(files({"bin/sh": b"#!"}))
    changes = ['CMD ["/bin/sh"]', "ENV A=1 B=2", "LABEL k=v", "EXPOSE 80"]
    image = await Importer(host.store).import_image("-", stream(archive), "app", "v1", "", changes, messages.append)
    assert messages == [{"status": image}]
    view = await host.store.resolve("app:v1")
    assert view.id == image
    assert (view.layers[0] / "bin/sh").read_bytes() == b"#!"
    assert view.config == {
        "Cmd": ["/bin/sh"], "Env": ["A=1", "B=2"], "Labels": {"k": "v"}, "ExposedPorts": {"80/tcp": {}},
    }  # fmt: skip
    assert host.store.index.configs[image].history[0].comment == "Imported from -"
    assert host.events.actions() == ["tag", "import"]


async def test_import_of_invalid_data_is_refused(host: Host) -> None:
    body = stream(b"not a tar at all" * 64)
    with pytest.raises(InvalidArgument):
        await Importer(host.store).import_image("-", body, "", "", "", [], lambda _message: None)
    assert await host.files() == (set(), set())


async def test_an_empty_import_gives_an_image_without_files(host: Host) -> None:
    image = await Importer(host.store).import_image("-", stream(b""), "", "", "", [], lambda _message: None)
    assert len(host.store.index.configs[image].rootfs.diff_ids) == 1


@pytest.mark.parametrize(
    ("change", "told"), [("RUN x", "RUN is not a valid change"), ("EXPOSE x", "containerPort"),
                         ("LABEL a=1 b", "can't find = in")],
)  # fmt: skip
def test_bad_changes_are_refused(change: str, told: str) -> None:
    with pytest.raises(InvalidArgument, match=told):
        apply_changes({}, [change])
