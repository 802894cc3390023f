"""While a host or a service stays broken, the rest of a site serves, restarts and deploys."""

import pytest

from tests.simulation.system import availability, degraded
from tests.simulation.system.processes import play, simulate

VIOLATION = degraded.a_label_by_hand_keeps_the_site_down.__name__
FOUND_IN_0_5_0 = {
    "a fix beside a broken cache": "--seed 15002 --steps lasting_fault:2",
    "a recovery after a power loss": "--seed 15003 --steps lasting_fault:3",
    "an atomic fix while a host is down": "--seed 15004 --steps lasting_fault:4",
    "a recovery after a crash": "--seed 15006 --steps lasting_fault:6",
}
"""Sequences that violate the guarantee in that release."""


@pytest.mark.parametrize("case", [name for name in degraded.CASES if name != VIOLATION])
def test_scenario_with_a_degraded_stack(case):
    done = play(degraded, case)
    assert done.returncode == 0, done.stdout + done.stderr


def test_the_checker_finds_a_service_that_does_not_serve():
    done = play(degraded, VIOLATION)
    assert done.stdout.startswith(f"{availability.GUARANTEE}: "), done.stdout + done.stderr
    assert "no task of shop_web serves" in done.stdout


@pytest.mark.parametrize("words", FOUND_IN_0_5_0.values(), ids=FOUND_IN_0_5_0)
def test_a_sequence_with_a_lasting_fault_keeps_every_guarantee(words):
    done = simulate(*words.split(), "--output")
    assert done.returncode == 0, done.stdout + done.stderr
