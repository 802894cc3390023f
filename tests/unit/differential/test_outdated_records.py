"""The project's own records of dockerd are up to date. Without them, each run depends on dockerd's races."""

from tests.differential import recorded, scenario
from tests.differential.engines import AGE_1_44


def test_nearly_all_scenarios_have_a_record() -> None:
    """A change of the functions that scenarios share outdates all records at once."""
    scenarios = scenario.load(AGE_1_44.scenarios)
    missing = len(scenarios) - len(recorded.load(AGE_1_44.version, scenarios))
    assert missing <= 20, "record anew: SHOAL_REWRITE=1 .venv/bin/pytest tests/differential/test_v1_44.py"
