"""The simulation of the whole system is faithful: a lab gives the same results for the same commands."""

import pytest

from tests.e2e.conftest import RUN
from tests.simulation.system.replay import replay, simulate

pytestmark = pytest.mark.heartbeat("5s")


@pytest.mark.timeout(900)
def test_a_simulated_sequence_has_the_same_results_on_a_lab():
    # These steps draw no accident during a request, which a lab cannot repeat.
    result = simulate(1020, ["rename_service:910020613", "rename_service:982848738", "toggle_admin_page:445357666"])
    assert (result.violations, result.replayable) == ({}, True)
    assert sum("shoal deploy" in entry.line for entry in result.transcript) > 2
    assert replay(f"{RUN}-replay", result.transcript) == []
