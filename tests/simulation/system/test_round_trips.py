"""A distant client waits for each round trip, so their number must not grow with the stack."""

from tests.simulation.system import roundtrips
from tests.simulation.system.processes import play


def test_an_unchanged_deployment_of_15_services_needs_at_most_five_round_trips_more_than_one_of_5():
    done = play(roundtrips, "unchanged")
    assert done.returncode == 0, done.stdout + done.stderr
