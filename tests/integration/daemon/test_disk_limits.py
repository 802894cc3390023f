"""A real daemon keeps its build cache, its tasks' images and its containers' logs from filling the disk."""

import json
import os
import shutil
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from daemon.logmigration import MARKER
from tests.integration.cli import Cli
from tests.integration.shoald import Api, running
from tests.support.waiting import until

pytestmark = pytest.mark.root
DOCKERFILE = """FROM busybox AS tools
RUN --mount=type=cache,target=/cache head -c 2000000 /dev/urandom | tee /cache/big >/big && echo {0} >/result
FROM busybox
COPY --from=tools /result /result
RUN echo done >/done
"""


@pytest.fixture
def data_root() -> Iterator[Path]:
    root = Path(tempfile.mkdtemp(prefix="shoald-data-"))
    yield root
    shutil.rmtree(root)


def test_builder_gc_removes_cached_stages_and_no_result(data_root: Path, tmp_path: Path) -> None:
    def big_files() -> list[str]:
        return [directory for directory, _, names in os.walk(data_root) if "big" in names]

    with running("--data-root", str(data_root)) as api:
        docker = Cli(api, tmp_path)
        results = [
            docker("build", "-q", *tag, "-", stdin=DOCKERFILE.format(number).encode()).strip()
            for number, tag in enumerate((["-t", "app"], ["-t", "app"], []))
        ]
        assert len(big_files()) == 4
    settings = tmp_path / "daemon.json"
    for keep, left in (("1GB", 4), ("1kB", 0)):
        settings.write_text(json.dumps({"builder": {"gc": {"enabled": True, "defaultKeepStorage": keep}}}))
        with running("--data-root", str(data_root), "--config-file", str(settings)) as api:
            docker = Cli(api, tmp_path)
            assert [docker("run", "--rm", image, "cat", "/result") for image in results] == ["0\n", "1\n", "2\n"]
            until(lambda left=left: len(big_files()) == left or None, what="the collection")  # type: ignore[misc]


def test_new_logs_are_rotated_but_not_those_from_before_that_default(data_root: Path) -> None:
    def count_files(api: Api, container: str) -> int:
        api.ok("POST", f"/containers/{container}/start")
        api.ok("POST", f"/containers/{container}/wait")
        return len(list((data_root / "containers" / container).glob("*-json.log*")))

    command = ("sh", "-c", "head -c 55000000 /dev/zero | tr '\\0' x")
    with running("--data-root", str(data_root)) as api:
        old = api.create("", *command)
    (data_root / MARKER).unlink()
    with running("--data-root", str(data_root)) as api:
        new = api.create("", *command)
    with running("--data-root", str(data_root)) as api:
        assert (count_files(api, old), count_files(api, new)) == (1, 2)
        api.clear()
