"""Files that containers are handed: laid out on a file system of their own, and taken away whatever lies there."""

import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.waiting import DEADLINE_S

pytestmark = pytest.mark.root

SCRIPT = """
import asyncio, os, sys
from pathlib import Path
from base.offload import Pool
from worker.engine.containers.rootfs.secrets import SecretFile, SecretMounts
from worker.engine.containers.deps import Layout
from worker.engine.containers.model import ContainerRecord
from worker.engine.remap import NOT_REMAPPED
from worker.engine.syscalls import mounts

async def files(container_id):
    return [SecretFile("/run/secrets/a", b"hi", 7, 8, 0o440), SecretFile("/b", b"", mode=0o755)]

async def main(root):
    layout = Layout(root / "lib", root / "run")
    (root / "run" / "other").mkdir(parents=True)
    handing = SecretMounts(layout, Pool("test", 1), lambda record: NOT_REMAPPED)
    handing.source = files
    record = lambda *places: ContainerRecord(
        id="c1", name="c", created_ns=0, image_id="", config=None, host_config=None, path="", secret_paths=list(places)
    )
    async with handing.provide_mounts(record(), {}) as none:
        assert none == [] and not layout.secrets.exists()
    async with handing.provide_mounts(record("/run/secrets/a", "/b"), {}) as found:
        sources = [Path(mount.source) for mount in found]
        assert [mount.target for mount in found] == ["/run/secrets/a", "/b"]
        seen = [path.stat() for path in sources]
        assert [(each.st_uid, each.st_gid, each.st_mode & 0o7777) for each in seen] == [(7, 8, 0o440), (0, 0, 0o755)]
        assert sources[0].read_bytes() == b"hi"
        assert os.statvfs(sources[0]).f_flag & os.ST_RDONLY
        bound = root / "bound"
        bound.touch()
        mounts.bind(sources[0], bound)
    assert not os.listdir(layout.secrets)
    assert bound.read_bytes() == b"hi", "who has it keeps it"
    for name in ("left", "by-a-crash"):
        (layout.secrets / name).mkdir()
    mounts.mount("ramfs", layout.secrets / "left", "ramfs")
    (layout.secrets / "left" / "0").touch()
    await handing.sweep()
    assert os.listdir(root / "run") == ["other", "handed"] or os.listdir(root / "run") == ["handed", "other"]
    assert not os.listdir(layout.secrets)

asyncio.run(main(Path(sys.argv[1])))
"""


def test_secret_mounts_are_created_and_removed(tmp_path: Path) -> None:
    apart = ["unshare", "--mount", "--propagation", "private"]
    done = subprocess.run(
        [*apart, sys.executable, "-c", SCRIPT, str(tmp_path)], capture_output=True, text=True, timeout=DEADLINE_S
    )
    assert done.returncode == 0, done.stderr
