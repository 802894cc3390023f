"""The four rules about data hold, and harmless steps pass."""

import pytest

from tests.simulation.system import datacases
from tests.simulation.system.processes import play, simulate

STEPS = {
    "harmless steps": "share_uploads:1 toggle_time_zone:1 deploy_unchanged_file:1 share_uploads:4",
    "changes of data": "upgrade_database:1 mount_other_volume:1 deploy:2 docker_stack_with_volume:1",
}


@pytest.mark.parametrize("case", datacases.CASES)
def test_scenario_keeps_the_data_rules(case):
    done = play(datacases, case)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.parametrize("steps", STEPS.values(), ids=STEPS)
def test_the_steps_of_random_searches_keep_the_data_rules(steps):
    done = simulate("--seed=17", "--steps", *steps.split(), "--output")
    assert done.returncode == 0, done.stdout + done.stderr
