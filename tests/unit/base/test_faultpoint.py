"""Points at which the daemon kills itself: which there are, when they count, and that nothing happens unasked."""

import re
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from base import faultpoint

ROOT = Path(__file__).resolve().parents[3]


@pytest.mark.parametrize("text", ["nowhere", "netns.made:0", "netns.made:x", "netns.made:-1", ":1"])
def test_an_unknown_fault_point_is_refused_with_the_variables_name(text: str) -> None:
    with pytest.raises(ValueError, match="SHOAL_CRASH_AT"):
        faultpoint.parse(text)


def test_a_fault_point_is_parsed_with_its_count() -> None:
    assert faultpoint.parse("netns.made") == ("netns.made", 1)
    assert faultpoint.parse("netns.made:3") == ("netns.made", 3)


def test_a_fault_point_does_nothing_unless_enabled() -> None:
    for point in faultpoint.POINTS:
        faultpoint.reach(point)
    faultpoint.reach_records(faultpoint.TABLES, "before")


@pytest.mark.parametrize(
    ("armed", "last"), [("netns.made", "0"), ("netns.made:3", "2"), ("records.volumes.after:2", "1"), ("", "9")]
)
def test_an_enabled_fault_point_exits_the_process(armed: str, last: str) -> None:
    program = (
        "import sys; from base import faultpoint as f; f.arm(sys.argv[1])\n"
        "for n in range(10): print(n, flush=True); f.reach('netns.made'); f.reach_records(['volumes'], 'after')"
    )
    done = subprocess.run([sys.executable, "-c", program, armed], cwd=ROOT, capture_output=True, text=True)
    assert done.returncode == (-signal.SIGKILL if armed else 0)
    assert done.stdout.split()[-1] == last


def test_every_fault_point_occurs_once_in_the_source() -> None:
    found = [
        point
        for package in ("manager", "worker")
        for path in (ROOT / package).rglob("*.py")
        for point in re.findall(r'faultpoint\.reach\("([^"]+)"\)', path.read_text())
    ]
    assert sorted(found) == sorted(point for point in faultpoint.POINTS if not point.startswith("records."))
