"""What is left after capabilities were given up, in a process of its own."""

import json
import os
import subprocess
import sys

import pytest

SCRIPT = """
import json, subprocess, sys
from base.privileges import Capability, keep_only_capabilities
def sets(text):
    return {line[:6]: int(line.split()[1], 16) for line in text.splitlines() if line.startswith("Cap")}
keep_only_capabilities([Capability.KILL, Capability.SETFCAP], for_good=sys.argv[1] == "good")
child = subprocess.run(["cat", "/proc/self/status"], capture_output=True, text=True).stdout
print(json.dumps([sets(open("/proc/self/status").read()), sets(child)]))
"""


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
@pytest.mark.parametrize("how", ["good", "now"])
def test_unneeded_capabilities_are_dropped(how: str) -> None:
    told = subprocess.run([sys.executable, "-c", SCRIPT, how], capture_output=True, text=True, check=True).stdout
    own, child = json.loads(told)
    kept = 1 << 5 | 1 << 31
    assert own["CapEff"] == own["CapPrm"] == kept
    if how == "good":
        assert child["CapEff"] == child["CapBnd"] == kept
    else:
        assert child["CapEff"] == child["CapBnd"] == own["CapBnd"] != kept
