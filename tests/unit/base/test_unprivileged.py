"""Unprivileged processes, and their end. The program is the metrics' server, without a port."""

import os
import signal
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from base.unprivileged import User
from tests.support.waiting import until

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="only root can become somebody else")
PARENT = """
import asyncio, sys
from pathlib import Path
from base.unprivileged import Unprivileged, User

async def main():
    process = Unprivileged(User.METRICS, "daemon.metrics.server", Path(sys.argv[1]), lambda connection: None)
    process.start((), {"names": []})
    await asyncio.to_thread(sys.stdin.read)
    await process.close()

asyncio.run(main())
"""


def _ready(parent: int) -> int | None:
    """The child that has given up its rights."""
    for child in Path(f"/proc/{parent}/task/{parent}/children").read_text().split():
        if Path(f"/proc/{child}").stat().st_uid == User.METRICS:
            return int(child)
    return None


@pytest.mark.parametrize(
    "end", [lambda parent: parent.stdin.close(), lambda parent: parent.send_signal(signal.SIGKILL)], ids=["end", "kill"]
)
def test_an_unprivileged_child_exits_with_its_parent(
    end: Callable[[subprocess.Popen[bytes]], None], tmp_path: Path
) -> None:
    with subprocess.Popen([sys.executable, "-c", PARENT, str(tmp_path)], stdin=subprocess.PIPE) as parent:
        child = until(lambda: _ready(parent.pid), what="the process")
        os.kill(child, signal.SIGSTOP)  # so it can't end by itself
        end(parent)
        until(lambda: not Path(f"/proc/{child}").exists(), what="the end of the process")
