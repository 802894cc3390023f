"""The Raft log opens on a full disk, from the space that it has reserved."""

import subprocess
import sys

import pytest

from lab.paths import ROOT
from tests.support.waiting import DEADLINE_S

pytestmark = pytest.mark.root
WRITER = """
import subprocess, sys
from pathlib import Path
from raft.core.messages import Entry, EntryKind, HardState, Stored
from raft.storage.sqlite import SqliteStorage
disk = Path(sys.argv[1])
for start in range(3):
    storage = SqliteStorage(disk / "raft.db", use_reserve=True)
    storage.reserve_space()
    if start == 0:
        storage.create(7, Stored())
    subprocess.run(f"cat /dev/zero >>{disk}/filler; sync -f {disk}", shell=True, stderr=subprocess.DEVNULL)
    for index in range(start * 40 + 1, start * 40 + 41):
        storage.save(HardState(term=1), None, (Entry(index, 1, EntryKind.DATA, b"x" * 500),))
    print(len(storage.load().entries))
    storage.close()
    subprocess.run(f"cat /dev/zero >>{disk}/filler; sync -f {disk}", shell=True, stderr=subprocess.DEVNULL)
"""


@pytest.mark.parametrize("block_bytes", [1024, 4096])
def test_the_raft_log_accepts_entries_after_each_restart_on_a_full_disk(tmp_path, block_bytes):
    """With blocks that are smaller than a page, SQLite's index is a sparse file, and a write to a hole is a SIGBUS."""
    image, disk = tmp_path / "image", tmp_path / "disk"
    disk.mkdir()
    subprocess.run(["mkfs.ext4", "-q", "-m0", f"-b{block_bytes}", image, "200M"], check=True, capture_output=True)
    script = 'mount -o loop "$1" "$2" && exec "$3" -c "$4" "$2"'
    argv = ["unshare", "--mount", "sh", "-c", script, "sh", image, disk, sys.executable, WRITER]
    done = subprocess.run(argv, cwd=ROOT, capture_output=True, text=True, timeout=DEADLINE_S)
    image.unlink()
    assert (done.returncode, done.stdout.split()) == (0, ["40", "80", "120"]), done.stderr
