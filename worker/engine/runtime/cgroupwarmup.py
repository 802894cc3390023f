"""Cgroup warm-up: pays the cost of moving a process to a cgroup ahead of time.

Moving a process into a cgroup takes a kernel-wide lock, and the lock first waits for an RCU grace period: 5 to 15 ms of
doing nothing. Another move within about the same time does not wait again. So the daemon takes the lock on the news of
a process to be created, and again and again during mounts and wiring: the runtime finds the lock cheap. The daemon
writes its own id into its own cgroup, which changes nothing.
"""

import logging
import os
import time
from pathlib import Path

from base.offload import Pool

log = logging.getLogger(__name__)
ROOT = Path("/sys/fs/cgroup")
KEEP_S = 0.03
"""About 20 ms pass between the news of a process and the runtime's move."""
AGAIN_S = 0.004
"""No grace period is shorter."""


class CgroupWarmup:
    """`run` may be called at any time and as often as needed."""

    def __init__(self, root: Path = ROOT, membership: Path = Path("/proc/self/cgroup")) -> None:
        self._file = own_procs(membership, root)
        self._pool = Pool("grace-period", 1)
        self._running = False
        self._until_s = 0.0

    async def run(self) -> None:
        """Keep the lock cheap for `KEEP_S` from now. Returns at once if another call does so already, or if the kernel
        refuses."""
        self._until_s = time.monotonic() + KEEP_S
        if self._running or self._file is None:
            return
        self._running = True
        try:
            await self._pool.run(self._keep_warm, self._file)
        except OSError as error:
            # The kernel or a surrounding container refuses: processes are created as before, a little later.
            log.info("cgroup warm-up is unavailable file=%s error=%s", self._file, error)
            self._file = None
        finally:
            self._running = False

    def _keep_warm(self, file: Path) -> None:
        own = str(os.getpid()).encode()
        with open(file, "wb", buffering=0) as procs:
            while True:
                procs.write(own)
                if time.monotonic() > self._until_s:
                    return
                time.sleep(AGAIN_S)

    def close(self) -> None:
        self._pool.close()


def own_procs(membership: Path, root: Path) -> Path | None:
    """The cgroup.procs of the process itself, in any hierarchy mounted below `root`."""
    try:
        lines = membership.read_text().splitlines()
    except OSError:
        return None
    for line in lines:
        _, controllers, path = line.split(":", 2)
        for name in (controllers, ""):
            file = root / name / path.lstrip("/") / "cgroup.procs"
            if file.is_file():
                return file
    return None
