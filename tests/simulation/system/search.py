"""Runs scenarios, each in a process of its own, and shortens those that fail."""

import gc
import importlib
import os
import pickle
import signal
import sys
import tempfile
import traceback
from pathlib import Path

from tests.simulation.system import leader, scenario
from tests.simulation.system.host import HAS_SITE_BACKUP, VOLUMES_PACKAGE
from tests.simulation.system.observer import INTERNAL_ERROR

RUN_S = 300
"""Of real time."""
LOADED_LATE = (
    "daemon.swarm.membership",
    "daemon.swarm.imagepins",
    f"{VOLUMES_PACKAGE}.api",
    "manager.manager",
    "worker.volumes.agent",
)
COMMANDS = ("alerts", "deploy.command", "deploy.rollback", "status", "volume", "wireguard")
SITE_BACKUP = ("daemon.site.api", "daemon.site.loader", "cli.swarm.site.command")
TAKEOVERS = (
    "cli.swarm.deploy.takeover.verdict",
    "daemon.features.deploychecks.datachanges",
    "daemon.takeover.loader",
    "daemon.takeover.loop",
)


def prepare():
    """Loads what the product loads on demand, once for all runs."""
    for name in (*LOADED_LATE, *(f"cli.swarm.{command}" for command in COMMANDS)):
        importlib.import_module(name)
    if HAS_SITE_BACKUP:
        for name in SITE_BACKUP:
            importlib.import_module(name)
    if leader.EXISTS:
        for name in TAKEOVERS:
            importlib.import_module(name)
    # Each simulated command names its manager with -H. The cases compare hints as users see them without that flag.
    importlib.import_module("cli.output").with_target = str
    gc.freeze()


def run(seed, steps=None, **options):
    """Returns the `scenario.Result`."""
    steps = scenario.draw(seed) if steps is None else steps
    in_memory = "/dev/shm" if os.access("/dev/shm", os.W_OK) else None
    with tempfile.TemporaryDirectory(prefix="shoal-simulation-", dir=in_memory) as name:
        directory = Path(name)
        sys.stdout.flush()
        if (child := os.fork()) == 0:  # noqa: TID251 - this process has no threads
            _run_and_exit(seed, steps, directory, options)
        status = os.waitpid(child, 0)[1]
        if status:
            return scenario.Result({INTERNAL_ERROR: f"the process has ended with status {status}"}, [], 0, False)
        return pickle.loads((directory / "result").read_bytes())


def _run_and_exit(seed, steps, directory, options):
    try:
        signal.alarm(RUN_S)
        os.chdir(directory)
        os.environ["DOCKER_CONFIG"] = str(directory)
        gc.set_threshold(50_000)
        result = scenario.run(seed, steps, directory, **options)
        (directory / "result").write_bytes(pickle.dumps(result))
        os._exit(0)
    except BaseException:  # noqa: BLE001 - a forked child must not return into its parent's code
        traceback.print_exc(file=sys.__stderr__)
        os._exit(1)


def shorten(seed, steps, result, guarantee):
    """Leaves out steps for as long as the guarantee is violated. Returns the remaining steps and their result."""
    size = max(len(steps) // 2, 1)
    while size:
        at = len(steps) - size
        while at >= 0 and steps:
            fewer = steps[:at] + steps[at + size :]
            attempt = run(seed, fewer, until=[guarantee])
            if guarantee in attempt.violations:
                steps, result = fewer, attempt
            at -= size
        size //= 2
    return steps, result


def report(seed, steps, result, *, with_output=False):
    lines = [f"seed {seed}: {guarantee}: {text}" for guarantee, text in result.violations.items()]
    lines += [f"--seed {seed} --steps {' '.join(f'{name}:{number}' for name, number in steps)}", ""]
    project = None
    for entry in result.transcript:
        if entry.project is not None and entry.project.services and project is None:
            project = entry.project
            lines += [f"# the file has {_described(service)}" for service in project.services]
        lines.append(entry.line + (f"  # exit status {entry.status}" if entry.status else ""))
        if with_output:
            lines += [f"    | {line}" for line in entry.output.splitlines()]
    return "\n".join(lines)


def _described(service):
    settings = [f"{name}={value}" for name, value in vars(service).items() if value and name not in ("name", "build")]
    return f"{service.name}: {', '.join(settings)}"
