"""A deployment that breaks the site fails and is undone, and one that only looks like it passes."""

import pytest

from tests.simulation.system import evidence
from tests.simulation.system.processes import play, simulate
from tests.simulation.system.verdicts import addresses, crashes, interruptions, migrations, routeports

MODULES = {
    case: module for module in (crashes, addresses, migrations, routeports, interruptions) for case in module.CASES
}


@pytest.mark.parametrize("case", MODULES)
def test_a_deployment_gets_the_expected_verdict(case):
    done = play(MODULES[case], case)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.parametrize("seed", ["17001", "17002"])
def test_a_sequence_with_late_failures_keeps_every_guarantee(seed):
    steps = ["version_with_a_closed_route:1", "version_that_fails_late:1", "version_that_fails_late:5"]
    done = simulate("--seed", seed, "--steps", *steps, "--output")
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.parametrize("case", evidence.CASES)
def test_success_needs_evidence(case):
    done = play(evidence, case)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.parametrize("seed", ["80001", "80002"])
def test_a_sequence_with_misleading_evidence_keeps_every_guarantee(seed):
    names = ("single_bad_response", "renamed_host", "two_failing_services")
    done = simulate("--seed", seed, "--steps", *(f"{name}:{seed}" for name in names), "--output")
    assert done.returncode == 0, done.stdout + done.stderr
