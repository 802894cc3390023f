"""Programs that start as real ones do, and the engine's health checks of them.

NEEDS names a service without which the program exits. STARTS is one of:

- `quickly`
- `after a migration`: it changes its data once, and opens its port after three minutes
- `after a migration with an open port`: it listens at once, and changes its data for three minutes
- `never, and logs`: it listens, fails its check, and keeps writing a log and a PID file
- `after its setup`: it opens its port after 40 s
- `after a recovery`: unless its last run has ended in an orderly way, it listens at once, and is ready after a recovery
  that begins again at each start
- `never`: it opens no port, and fails its check
- `unhealthy`: it listens, and fails its check
- `without its check`: the image lacks the check's program
"""

import asyncio
import math
import time

from base.clock import NS
from worker.engine.containers.lifecycle.health import RETRIES, judge

QUICKLY = "quickly"
MIGRATES = "after a migration"
LISTENS_AND_MIGRATES = "after a migration with an open port"
ONLY_LOGS = "never, and logs"
SETS_UP = "after its setup"
RECOVERS = "after a recovery"
NEVER = "never"
UNHEALTHY = "unhealthy"
WITHOUT_CHECK = "without its check"
ENDS_AFTER_8_S = "ends after 8 s"
"""A value of FAILS: it exits with 0, as a worker does after some jobs."""
ENDS_AT_ONCE = "ends at once"
"""A value of FAILS: it exits with 0, as a seed does."""
IGNORES_SIGTERM = "ignores SIGTERM"
"""A value of FAILS: it responds until it is killed."""

QUICK_S = 1.0
END_S = 8.0
MIGRATION_S = 180.0
SETUP_S = 40.0
RECOVERY_S = 100.0
WRITE_S = 2.0
CHECK_INTERVAL_S = 3
"""With three retries, the check allows a tenth of the recovery's time."""
CHECK_OUTPUT = "no response"


def lacks_dependency(container, world):
    name = container.env.get("NEEDS")
    return bool(name) and not any(other.serving for other in world.containers(name))


def check_result(container):
    """The exit code and the output of a health check."""
    if container.env.get("STARTS") == WITHOUT_CHECK:
        return 127, "sh: curl: not found"
    return (0, "") if container.is_ready else (1, CHECK_OUTPUT)


async def start(container, host, world):
    kind = container.env["STARTS"]
    duration_s = {MIGRATES: MIGRATION_S, SETS_UP: SETUP_S, NEVER: math.inf, UNHEALTHY: math.inf}.get(kind, QUICK_S)
    if kind in (LISTENS_AND_MIGRATES, ONLY_LOGS):
        duration_s, names = (math.inf, ["server.log", "server.pid"]) if kind == ONLY_LOGS else (MIGRATION_S, ["table"])
        host.kernel.spawn(_write_until_ready(container, world, names))
    if kind == MIGRATES and container.data_volume:
        write_data(container, world, "table")
    if kind == RECOVERS:
        if container.data_volume in host.containers.needs_recovery:
            duration_s = RECOVERY_S
        host.containers.needs_recovery.add(container.data_volume)
    container.has_port = kind in (RECOVERS, UNHEALTHY, LISTENS_AND_MIGRATES, ONLY_LOGS)
    if container.health_check is not None:
        host.kernel.spawn(_check_until_healthy(container))
    if duration_s < math.inf:
        await asyncio.sleep(duration_s)
        container.is_ready = True
        container.has_port = container.role != "worker"


async def _write_until_ready(container, world, names):
    while container.running and not container.is_ready:
        await asyncio.sleep(WRITE_S)
        for name in names:
            write_data(container, world, name)


def write_data(container, world, name):
    path = container.host.volume_path(container.data_volume) / name
    path.write_text(str(world.now_s))
    world.change_times_ns[path.stat().st_ino] = time.time_ns()


async def _check_until_healthy(container):
    while container.running and container.health != "healthy":
        await asyncio.sleep(container.health_check.interval / NS)
        passed = check_result(container)[0] == 0
        container.health, container.failing_streak = judge(
            container.health, container.failing_streak, passed=passed, starting=False, retries=RETRIES
        )
        container.notify()
