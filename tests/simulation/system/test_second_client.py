"""A deployment, its restore and a rollback keep what a second client has changed since their plan."""

from __future__ import annotations

import os
import subprocess
import sys

import pytest

from lab.paths import ROOT
from tests.simulation.system import secondclient


@pytest.mark.parametrize("case", secondclient.CASES)
def test_a_protection_that_is_added_after_the_plan_stays(case):
    command, environment = [sys.executable, "-m", secondclient.__name__, case], os.environ | {"PYTHONHASHSEED": "0"}
    done = subprocess.run(command, cwd=ROOT, env=environment, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
