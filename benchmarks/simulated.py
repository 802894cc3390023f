"""A swarm of simulated nodes: a real manager, real agents over gRPC with mutual TLS, and engines that only keep
dictionaries.

The agents run in other processes, so the manager's figures are its own. Their records lie in memory: a thousand real
nodes would have a thousand disks.
"""

import asyncio
import contextlib
import gc
import multiprocessing
import os
import statistics
import sys
import tempfile
import time
from collections.abc import AsyncIterator, Callable
from concurrent.futures import ProcessPoolExecutor
from functools import partial
from pathlib import Path

import msgspec
import uvloop

from api.server.app import App
from api.server.routers import task
from api.types.objects import Node, NodeState, TaskState
from api.types.overview import OverviewMessage
from api.types.secret import DependencySpec
from api.types.swarm import FileTarget, SecretReference, UpdateConfig
from benchmarks.results import keep, medians
from lab.paths import ROOT
from lab.unixhttp import ask
from manager.labels.definitions import FOLLOW
from manager.store.store import Store
from tests.unit.manager.swarm import Swarm, service_spec

PROCESSES = 2
"""For the agents."""
HEARTBEAT_NS = 5_000_000_000
SHARED_MEMORY = Path("/dev/shm")
READY_S, RUNNING_S = 600, 900
UNDER_WAY = 2_000
"""Highest number of tasks that may be starting when the next service is created. All nodes share two CPUs, and a node
that starts thirty tasks at once has no time for heartbeats."""
SECRET_TASKS, SECRET_BYTES, CHANGES = 5, 1_000, 20
LISTS = 3
LOOK_S = 0.5
"""Counting tasks takes the manager's time, too."""


def run(nodes: int, tasks: int, services: int, rest_s: float, secrets: int, turns: int) -> None:
    """Until every task's RUNNING is back in the store, then at rest; print and keep the figures."""
    parent = SHARED_MEMORY if SHARED_MEMORY.is_dir() else None
    samples = []
    for _ in range(turns):  # each in a new process, whose memory is that of one manager
        with (
            tempfile.TemporaryDirectory(prefix="simulated-", dir=parent) as directory,
            ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as process,
        ):
            samples.append(process.submit(_turn, Path(directory), nodes, tasks, services, rest_s, secrets).result())
    metrics = medians(samples)
    for name, value in metrics.items():
        print(f"{name:>24}: {value}")
    asked = {"nodes": nodes, "tasks": tasks, "services": services, "secrets": secrets, "turns": turns}
    print(keep("simulated", {**asked, **metrics}))


def _turn(directory: Path, nodes: int, tasks: int, services: int, rest_s: float, secrets: int) -> dict[str, float]:
    return uvloop.run(_measured(directory, nodes, tasks, services, rest_s, secrets))


async def _measured(
    directory: Path, nodes: int, tasks: int, services: int, rest_s: float, secrets: int
) -> dict[str, float]:
    async with Swarm(directory, heartbeat_ns=HEARTBEAT_NS) as swarm, contextlib.AsyncExitStack() as stack:
        store = swarm.control_store()
        began, cpu = time.perf_counter(), time.process_time()
        token = (await swarm.first.control().get_cluster()).join_tokens.worker
        for number in range(PROCESSES):
            share = (nodes - 1) * (number + 1) // PROCESSES - (nodes - 1) * number // PROCESSES
            await stack.enter_async_context(_agents(swarm.first.addr, token, directory / f"p{number}", share))
        await _until(lambda: _ready(store) == nodes, READY_S)
        joined, join_cpu = time.perf_counter() - began, time.process_time() - cpu

        began, cpu = time.perf_counter(), time.process_time()
        asked = 0
        for number in range(services):
            await _until(partial(_room, store, asked), RUNNING_S)
            share = tasks * (number + 1) // services - tasks * number // services
            await swarm.first.control().create_service(service_spec(f"s{number}", share))
            asked += share
        await _until(lambda: _running(store) == tasks, RUNNING_S)
        running, running_cpu = time.perf_counter() - began, time.process_time() - cpu

        cpu = time.process_time()
        await asyncio.sleep(rest_s)
        at_rest = (time.process_time() - cpu) / rest_s
        page = await _looked_at(swarm, rest_s)
        changed = await _changed_secrets(swarm, secrets) if secrets else {}
        return {
            "join_s": round(joined, 2),
            "join_manager_cpu_s": round(join_cpu, 2),
            "running_s": round(running, 2),
            "running_manager_cpu_s": round(running_cpu, 2),
            "rest_manager_cpu_percent": round(at_rest * 100, 1),
            **page,
            "manager_rss_mb": _rss_mb(),
            "list_tasks_s": await _list_tasks(swarm, directory / "api.sock", tasks),
            **changed,
        }


async def _looked_at(swarm: Swarm, rest_s: float) -> dict[str, float]:
    """Seconds until the web UI has received the whole swarm, and the manager's CPU use while the page is open."""
    began = time.perf_counter()
    async with contextlib.aclosing(swarm.first.control().overview()) as messages:
        while not msgspec.json.decode(await anext(messages), type=OverviewMessage).whole:
            pass
        whole = time.perf_counter() - began
        cpu = time.process_time()
        await asyncio.sleep(rest_s)
        at_rest = (time.process_time() - cpu) / rest_s
    return {"picture_s": round(whole, 2), "picture_rest_manager_cpu_percent": round(at_rest * 100, 1)}


async def _changed_secrets(swarm: Swarm, count: int) -> dict[str, float]:
    """Seconds from a secret's new version until its tasks run with that version. Each secret has a service of a few
    tasks."""
    control, store = swarm.first.control(), swarm.control_store()
    before = _running(store)
    for number in range(count):
        spec = DependencySpec(name=f"key{number}.1", data=os.urandom(SECRET_BYTES))
        secret = SecretReference(
            secret_id=await control.create_dependency("secret", spec),
            secret_name=spec.name,
            file=FileTarget(name="key"),
        )
        service = service_spec(f"reads{number}", SECRET_TASKS, secrets=[secret])
        await control.create_service(msgspec.structs.replace(service, update_config=UpdateConfig(parallelism=0)))
    await _until(lambda: _running(store) == before + count * SECRET_TASKS, RUNNING_S)

    def reached(name: str) -> bool:
        service = store.view().service_named(name)
        assert service is not None
        tasks = store.view().tasks_of_service(service.id)
        new = [task for task in tasks if task.spec_version == service.spec_version]
        states = [task.status.state for task in new]
        return service.spec_version != first and states == [TaskState.RUNNING] * SECRET_TASKS

    took: list[float] = []
    for number in range(min(count, CHANGES)):
        service_now = store.view().service_named(f"reads{number}")
        first = service_now.spec_version if service_now is not None else 0
        began = time.perf_counter()
        spec = DependencySpec(name=f"key{number}.2", labels={FOLLOW: "true"}, data=os.urandom(SECRET_BYTES))
        await control.create_dependency("secret", spec)
        while not reached(f"reads{number}"):
            await asyncio.sleep(0.01)
        took.append(time.perf_counter() - began)
    return {"changed_secret_s": round(statistics.median(took), 2), "changed_secret_max_s": round(max(took), 2)}


@contextlib.asynccontextmanager
async def _agents(addr: str, token: str, directory: Path, count: int) -> AsyncIterator[None]:
    """Run a process with so many nodes for the time of a `with` block, which begins before the nodes have joined."""
    process = await asyncio.create_subprocess_exec(
        *(sys.executable, "-m", "benchmarks.simulated_nodes", addr, token, str(directory), str(count)),
        cwd=ROOT,
        stdin=asyncio.subprocess.PIPE,
    )
    try:
        yield
    finally:
        assert process.stdin is not None
        process.stdin.close()
        await process.wait()


async def _list_tasks(swarm: Swarm, path: Path, tasks: int) -> float:
    """Seconds of `GET /tasks` of all, over HTTP: the best of a few."""
    app = App(list(task.routes(swarm.first)), server_name="benchmark")
    app.add_listener(await asyncio.get_running_loop().create_unix_server(app.protocol_factory(), str(path)))
    try:
        taken = []
        for _ in range(LISTS):
            began = time.perf_counter()
            answer = await asyncio.to_thread(ask, path, "GET", "/v1.24/tasks")
            taken.append(time.perf_counter() - began)
            assert len(answer.value) >= tasks  # the tasks of a node that was lost meanwhile stay in the history
            gc.collect()
    finally:
        await app.close()
    return round(min(taken), 2)


async def _until(condition: Callable[[], bool], timeout_s: float) -> None:
    async with asyncio.timeout(timeout_s):
        while not condition():
            await asyncio.sleep(LOOK_S)


def _ready(store: Store) -> int:
    return sum(node.status.state is NodeState.READY for node in store.view().all(Node))


def _room(store: Store, asked: int) -> bool:
    return asked - _running(store) < UNDER_WAY


def _running(store: Store) -> int:
    return len(store.view().tasks_in_state(TaskState.RUNNING))


def _rss_mb() -> int:
    line = next(line for line in Path("/proc/self/status").read_text().splitlines() if line.startswith("VmRSS"))
    return int(line.split()[1]) // 1024
