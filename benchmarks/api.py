"""Single requests beside dockerd 28, without the docker CLI.

Both engines take turns. Rates are measured on one connection and on sixteen. For names that end in `_old`, shoald
converts its responses to API 1.24.
"""

import asyncio
import itertools
import json
import os
import time
from contextlib import ExitStack
from functools import partial
from pathlib import Path

from benchmarks.beside import Labs, interleaved, report, show, start_labs
from benchmarks.engine import Client, turns
from benchmarks.results import keep
from lab.lab import Lab
from lab.state import Engine

AIMS = {
    "exec_ms": (0.25, "at most"),
    "info_per_s": (1.0, "at least"),
    "info_16_per_s": (1.0, "at least"),
    "inspect_per_s": (1.5, "at least"),
    "list_100_per_s": (5.0, "at least"),
}
"""Measurements without an aim are only reported."""
PATHS = {
    "ping": "/_ping",
    "info": "/v1.44/info",
    "inspect": "/v1.44/containers/many1/json",
    "inspect_old": "/v1.24/containers/many1/json",
    "list_100": "/v1.44/containers/json?all=1",
    "list_100_old": "/v1.24/containers/json?all=1",
}
MANY = 100
"""Containers that are there while rates are measured."""
MEASURE_S = 1.0


def run(*, runs: int) -> None:
    """Measure, print, keep."""
    with ExitStack() as stack:
        labs = start_labs(stack, "ba")
        metrics = lives(labs, runs)
        for lab in labs.values():
            with Client(lab) as client:
                for number in range(MANY):
                    client.create(f"many{number}", "sleep", "1d")
        for what, path in PATHS.items():
            metrics[f"{what}_per_s"] = turns(labs, 3, partial(rate, path=path, connections=1))
            metrics[f"{what}_16_per_s"] = turns(labs, 3, partial(rate, path=path, connections=16))
    rows = report(metrics, AIMS)
    show(rows)
    print(f"kept in {keep('api', {'runs': runs, 'load_after': os.getloadavg()[0], 'figures': rows})}")


def lives(labs: Labs, runs: int) -> dict[str, dict[Engine, float]]:
    """Medians in milliseconds of the steps in a container's life. The first turn is not counted."""
    names = (f"life{number}" for number in itertools.count())
    with ExitStack() as stack:
        clients = {lab: stack.enter_context(Client(lab)) for lab in labs.values()}
        return interleaved(labs, runs, lambda lab: life(clients[lab], next(names)))


def life(client: Client, name: str) -> dict[str, float]:
    """The time of each step of one container."""
    at = [time.perf_counter()]
    client.create(name, "sleep", "1d")
    at.append(time.perf_counter())
    client("POST", f"/containers/{name}/start")
    at.append(time.perf_counter())
    made = json.loads(client("POST", f"/containers/{name}/exec", {"Cmd": ["true"], "AttachStdout": True}))
    at.append(time.perf_counter())
    client("POST", f"/exec/{made['Id']}/start", {"Detach": False})
    at.append(time.perf_counter())
    client("POST", f"/containers/{name}/kill")
    client("POST", f"/containers/{name}/wait")
    at.append(time.perf_counter())
    client("DELETE", f"/containers/{name}")
    at.append(time.perf_counter())
    steps = ("create_ms", "start_ms", "", "exec_ms", "", "delete_ms")
    return {step: (end - begin) * 1000 for step, begin, end in zip(steps, at, at[1:], strict=False) if step}


def rate(lab: Lab, path: str, connections: int) -> float:
    """Answers per second."""
    return asyncio.run(_rate(lab.socket("m1"), path, connections))


async def _rate(socket: Path, path: str, connections: int) -> float:
    request = f"GET {path} HTTP/1.1\r\nHost: engine\r\n\r\n".encode()
    end = time.perf_counter() + MEASURE_S

    async def ask() -> int:
        reader, writer = await asyncio.open_unix_connection(str(socket), limit=1 << 22)
        answers = 0
        while time.perf_counter() < end:
            writer.write(request)
            await _answer(reader)
            answers += 1
        writer.close()
        return answers

    async with asyncio.TaskGroup() as group:
        asking = [group.create_task(ask()) for _ in range(connections)]
    return sum(task.result() for task in asking) / MEASURE_S


async def _answer(reader: asyncio.StreamReader) -> None:
    """Read a whole response, with a length or in chunks."""
    head = (await reader.readuntil(b"\r\n\r\n")).lower()
    assert head.startswith(b"http/1.1 200"), head
    if b"content-length: " in head:
        await reader.readexactly(int(head.partition(b"content-length: ")[2].split(b"\r")[0]))
        return
    while size := int(await reader.readline(), 16):
        await reader.readexactly(size + 2)
    await reader.readline()
