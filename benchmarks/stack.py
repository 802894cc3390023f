"""Time of `docker stack deploy` until all tasks run, and of a log line on its way to `docker service logs -f`.

The stack has ten services, five secrets, five configs and two networks. Both engines run in lab hosts of the same kind,
each a swarm of one node. They use the same docker CLI and take turns. The log line comes from another node than the
manager that is asked. It has no figure of dockerd to compare with, because dockerd can't run on two hosts of such a
lab.

Aims: at most 0.3 of dockerd's time; a log line in under 50 ms.
"""

import contextlib
import os
import statistics
import subprocess
import tempfile
import time
from pathlib import Path

from benchmarks.beside import docker, report, show, start_labs
from benchmarks.results import keep, summary
from lab import swarm
from lab.lab import Lab, running
from lab.paths import base_environment, newer
from lab.state import Engine
from lab.wait import until

SERVICES, FILES, NETWORKS = 10, 5, 2
AIM, AIM_LINE_MS = 0.3, 50


def run(*, turns: int, lines: int) -> None:
    """Measure, print, keep."""
    with contextlib.ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="shoal-stack-")))
        labs = start_labs(stack, "bench")
        for lab in labs.values():
            lab.docker("m1", "swarm", "init", "--advertise-addr", lab.host("m1").address)
        times: dict[Engine, list[float]] = {engine: [] for engine in labs}
        for _ in range(turns):
            for engine, lab in labs.items():
                times[engine].append(deployed(lab, compose_file(directory, image(lab))))
    rows = report({"stack_s": {engine: statistics.median(took) for engine, took in times.items()}}, {
        "stack_s": (AIM, "at most")
    })  # fmt: skip
    show(rows)
    told = line_times(lines)
    met = "met" if told["median_ms"] < AIM_LINE_MS else "NOT MET"
    print(f"a line to `service logs -f`: median {told['median_ms']} ms, at most {told['max_ms']} ms {met}")
    print(f"kept in {keep('stack', {'stack': rows, 'log_line': told})}")


def image(lab: Lab) -> str:
    """The image's reference by digest: for a tag, dockerd asks the registry before each task."""
    lab.docker("m1", "pull", "busybox:latest")
    return lab.docker("m1", "image", "inspect", "--format", "{{index .RepoDigests 0}}", "busybox:latest").strip()


def compose_file(directory: Path, of: str) -> Path:
    """Write the stack's compose file, with the files of its secrets and configs beside it."""
    (directory / "value").write_text("a value\n")
    lines = ["services:"]
    for number in range(SERVICES):
        lines += [
            f"  s{number}:",
            f"    image: {of}",
            "    command: sleep 1d",
            "    stop_grace_period: 1s",
            f"    networks: [n{number % NETWORKS}]",
            f"    secrets: [f{number % FILES}]",
            f"    configs: [f{number % FILES}]",
        ]
    for kind in ("secrets", "configs"):
        lines += [f"{kind}:", *(f"  f{number}: {{file: ./value}}" for number in range(FILES))]
    lines += ["networks:", *(f"  n{number}: {{}}" for number in range(NETWORKS))]
    path = directory / "stack.yaml"
    path.write_text("\n".join(lines) + "\n")
    return path


def deployed(lab: Lab, file: Path) -> float:
    """Deploy the stack, wait until every service has a running task, and remove it. Returns the seconds of the first
    two."""
    began = time.perf_counter()
    docker(lab, "stack", "deploy", "--detach", "--resolve-image", "never", "-c", str(file), "many")

    def there() -> bool:
        rows = lab.docker("m1", "service", "ls", "--format", "{{.Replicas}}").split()
        return rows == ["1/1"] * SERVICES

    until(there, timeout_s=300, what=f"the stack on {lab.state().engine}", interval_s=0.05)
    took = time.perf_counter() - began
    docker(lab, "stack", "rm", "many")
    until(lambda: not lab.docker("m1", "ps", "-aq"), timeout_s=120, what="the stack to be gone")
    return took


def line_times(count: int) -> dict[str, float]:
    """Times of log lines from a task on a worker to a client that follows the service's logs."""
    with running(f"bench{os.getpid()}-logs", managers=2, workers=1) as lab:
        swarm.form(lab)
        say = f"for i in $(seq {count}); do echo $(cat /proc/uptime); sleep 0.1; done; sleep 1d"
        where = ("--constraint", "node.role == worker", "--detach", "--name", "says")
        lab.docker("m1", "service", "create", *where, "busybox", "sh", "-c", f"sleep 3; {say}")
        until(
            lambda: lab.docker("m1", "service", "ls", "--format", "{{.Replicas}}").strip() == "1/1",
            timeout_s=60,
            what="the task",
        )
        command = [str(newer("docker")), "-H", f"unix://{lab.socket('m2')}", "service", "logs", "-f", "--raw", "says"]
        took: list[float] = []
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True, env=base_environment()) as client:
            assert client.stdout is not None
            for line in client.stdout:
                took.append(time.clock_gettime(time.CLOCK_BOOTTIME) - float(line.split()[0]))
                if len(took) == count:
                    client.kill()
        return summary(took[1:])
