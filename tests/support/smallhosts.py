"""Lab hosts with little memory and few process IDs, and programs that exhaust them."""

import json

from lab import cgroups
from lab.paths import CGROUP
from tests.e2e.client import ModernDocker
from tests.support.waiting import until

DATA_ROOT = "/var/lib/shoal"
MEMORY_BYTES = 1 << 30
PIDS = 1500
FORK_BOMB = "while :; do (while :; do sleep 1d & done) 2>/dev/null; done & exec sleep 1d"
"""A shell exits when it cannot fork, so the outer loop ends only when no process ID is left."""


def hold_memory(megabytes, processes=1):
    """A script whose processes each fill a buffer of this size, and keep it."""
    return f"for _ in $(seq {processes}); do dd if=/dev/zero bs={megabytes}M count=1 | sleep 1d & done; wait"


def shrink(lab, host):
    """The daemon starts again, because it reads the host's size once."""
    lab.stop(host)
    for hierarchy in cgroups.hierarchies():
        directory = hierarchy.mount / CGROUP / lab.name / host
        limits = {"memory.max": MEMORY_BYTES, "memory.limit_in_bytes": MEMORY_BYTES, "pids.max": PIDS}
        for name, value in limits.items():
            if (directory / name).exists():
                (directory / name).write_text(str(value))
    lab.start(host)


def shrink_disk(lab, host, megabytes):
    lab.stop(host)
    mounted = lab.run(host, "mount", "-t", "tmpfs", "-o", f"size={megabytes}m", "tmpfs", DATA_ROOT)
    assert mounted.returncode == 0, mounted.stderr
    lab.start(host)


class Host:
    def __init__(self, lab):
        self.lab, self.docker = lab, ModernDocker(lab.socket("m1"))

    def create(self, name, script, *options):
        words = ["--detach", "--no-resolve-image", "--stop-grace-period=1s", f"--name={name}", *options]
        self.docker.ok("service", "create", *words, "busybox", "sh", "-c", script)

    def tasks(self, service):
        return self.docker.http("GET", "/tasks?filters=" + json.dumps({"service": [service]}).replace(" ", "")).value

    def state(self, service):
        """Of the container of its only task."""
        (task,) = self.tasks(service)
        return self.docker.state(task["Status"]["ContainerStatus"]["ContainerID"])

    def wait_for_task(self, service, text):
        def find():
            statuses = [task["Status"] for task in self.tasks(service)]
            return next((status for status in statuses if text in status["State"] + status.get("Err", "")), None)

        return until(find, what=f"a task of {service} with {text}", interval_s=0.5)

    def wait_for_problem(self, check, text, why=""):
        def find():
            problems = self.docker.http("GET", "/swarm/troubles").value
            problems += [consequence for problem in problems for consequence in problem.get("Consequences") or ()]
            of_check = [found for found in problems if found["Key"].startswith(f"{check}/")]
            return next((found for found in of_check if text in found["What"] and why in found.get("Why", "")), None)

        return until(find, what=f"{check}: {text}", interval_s=1)
