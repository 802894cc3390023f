"""Stores figures: one JSON file for each run, with the facts that are needed to compare it with another run."""

import datetime
import os
import platform
import statistics
import subprocess
from collections.abc import Mapping, Sequence
from pathlib import Path

import msgspec

RESULTS = Path(__file__).resolve().parent / "results"


def summary(seconds: Sequence[float]) -> dict[str, float]:
    """Milliseconds: median, fastest, slowest, and how many."""
    return {
        "median_ms": round(statistics.median(seconds) * 1000, 1),
        "min_ms": round(min(seconds) * 1000, 1),
        "max_ms": round(max(seconds) * 1000, 1),
        "count": len(seconds),
    }


def medians(turns: Sequence[Mapping[str, float]]) -> dict[str, float]:
    """The median of each figure, which every turn must have."""
    return {name: statistics.median(turn[name] for turn in turns) for name in turns[0]}


def machine() -> dict[str, object]:
    """Facts of the machine on which the figures depend."""
    memory = next(line for line in Path("/proc/meminfo").read_text().splitlines() if line.startswith("MemTotal"))
    return {
        "cpus": os.cpu_count(),
        "kernel": platform.release(),
        "python": platform.python_version(),
        "memory_kb": int(memory.split()[1]),
        "load_1min": os.getloadavg()[0],
    }


def keep(name: str, metrics: dict[str, object]) -> Path:
    """Write `results/<name>-<date>.json` and return its path."""
    now = datetime.datetime.now(datetime.UTC)
    git = ["git", "-C", str(RESULTS), "describe", "--always", "--dirty", "--abbrev=12"]
    RESULTS.mkdir(exist_ok=True)
    commit = subprocess.run(git, capture_output=True, text=True, check=False).stdout.strip()
    path = RESULTS / f"{name}-{now:%Y%m%dT%H%M%SZ}.json"
    head = {"benchmark": name, "date": now.isoformat(timespec="seconds"), "commit": commit, "machine": machine()}
    path.write_bytes(msgspec.json.format(msgspec.json.encode(head | metrics)) + b"\n")
    return path
