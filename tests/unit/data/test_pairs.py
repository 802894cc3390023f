"""No harmful pair of Compose files passes, and no harmless one is refused. `pairs/limits.py` has the exceptions."""

import random

from tests.unit.data.pairs import model
from tests.unit.data.pairs.limits import limit_for

SAMPLE = 400


def unexplained(cases):
    return [str(finding) for case in cases for finding in model.check(case) if limit_for(finding) is None]


def test_data_rules_hold_for_all_pairs_of_files_that_differ_in_one_part():
    assert unexplained(model.cases(first_distance=1, distance=1)) == []


def test_data_rules_hold_for_sampled_pairs_of_files_that_differ_in_two_parts():
    cases = list(model.cases(first_distance=1, distance=2))
    assert unexplained(random.Random(1).sample(cases, SAMPLE)) == []
