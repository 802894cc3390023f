"""Threads can decode a type for the first time together."""

import ast
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.waiting import DEADLINE_S

ROOT = Path(__file__).parents[3]
PACKAGES = ("api", "base", "ca", "cli", "daemon", "manager", "raft", "worker")

RACE = """
import sys, threading
import msgspec
from api.client import responses
from base import decoding

JSON = b'{"inner": {"number": 1}}'
PLAIN = msgspec.json.decode(JSON)
MSGPACK = msgspec.msgpack.encode(PLAIN)

def start_second():
    # msgspec evaluates this in the middle of its analysis of Outer. With the long switch interval, `start` returns
    # only when the second thread has ended or waits for a lock.
    second.start()
    return int

class Inner(msgspec.Struct):
    number: "start_second()"

class Outer(msgspec.Struct):
    inner: Inner

results = []
second = threading.Thread(target=lambda: results.append(%s))
sys.setswitchinterval(1000)
results.append(%s)
second.join()
assert results == [Outer(Inner(1))] * 2, results
"""


@pytest.mark.parametrize(
    ("first", "second"),
    [
        ("responses.decode(JSON, Outer)", "responses.decode(JSON, Outer)"),
        ("decoding.from_msgpack(MSGPACK, Outer)", "decoding.convert(PLAIN, Outer)"),
        ("decoding.convert([PLAIN], list[Outer])[0]", "decoding.from_json(JSON, Outer | None)"),
        ("decoding.from_json(JSON, Outer)", "decoding.from_msgpack(MSGPACK, Outer)"),
    ],
    ids=["responses", "msgpack and convert", "different types with one struct", "json and msgpack"],
)
def test_a_thread_decodes_a_type_that_another_thread_is_analyzing(first: str, second: str) -> None:
    """In a new process, because the failure is a segmentation fault."""
    program = RACE % (second, first)
    process = subprocess.run(
        [sys.executable, "-c", program], cwd=ROOT, capture_output=True, text=True, timeout=DEADLINE_S, check=False
    )
    assert (process.returncode, process.stderr) == (0, "")


def find_direct_decoding(source: str) -> Iterator[int]:
    """The lines that give msgspec a type to decode, or import a name with which this search would miss that."""
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.ImportFrom) and (node.module or "").startswith("msgspec"):
            if {alias.name for alias in node.names} & {"json", "msgpack", "convert", "decode", "Decoder"}:
                yield node.lineno
        elif isinstance(node, ast.Call) and (name := ast.unparse(node.func)).startswith("msgspec."):
            has_type = any(keyword.arg == "type" for keyword in node.keywords)
            if has_type or name.endswith((".convert", ".Decoder")):
                yield node.lineno


def test_all_decoding_with_a_type_takes_the_lock() -> None:
    """One call without the lock is enough for the race, also on the event loop."""
    found = []
    for path in (path for package in PACKAGES for path in (ROOT / package).rglob("*.py")):
        source = path.read_text()
        # Parsing all files would take seconds.
        if re.search(r"msgspec\.(json|msgpack|convert)|from msgspec import", source):
            found += [f"{path.relative_to(ROOT)}:{line}" for line in find_direct_decoding(source)]
    assert [place for place in found if not place.startswith("base/decoding.py:")] == [], "use base.decoding"
