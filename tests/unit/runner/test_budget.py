"""The checked-in tiers, costs and shares keep the promised times. This reads files, so load cannot fail it."""

import ast
import re

import pytest

from tests.mutations.catalog import MUTATIONS
from tests.runner import catalog, changed, plan
from tests.runner.__main__ import read_suite
from tests.runner.options import QUICK_STAGES
from tests.runner.rotation import SHARES
from tests.runner.schedule import estimate
from tests.runner.tiers import Tier

ROUND_COMMITS = 60
TOO_LONG = "move tests to the rotation in tests/tiers.toml; script/test --list shows the costs"


@pytest.fixture(scope="module")
def suite():
    return read_suite()


def test_the_default_run_is_within_its_budget(suite):
    cost = estimate(suite.default, plan.CORES)
    assert cost.cpu_s <= plan.DEFAULT_CPU_S, TOO_LONG
    assert cost.seconds <= plan.DEFAULT_S, TOO_LONG


def test_the_quick_run_is_within_its_budget(suite):
    quick = [job for job in suite.default if job.stage in QUICK_STAGES]
    assert estimate(quick, plan.CORES).seconds <= plan.QUICK_S, TOO_LONG


@pytest.mark.parametrize("share", SHARES)
def test_ci_is_within_its_budget(suite, share):
    seconds = estimate(plan.required(suite, share), plan.CORES).seconds
    assert seconds <= plan.CI_S, "move jobs to another share in tests/rotation.json; see script/test --share N --list"


def test_every_default_test_but_unit_tests_has_a_recorded_cost(suite):
    functions = [function for job in suite.default if job.stage != "unit" for function in job.functions]
    missing = [function for function in functions if not suite.recorded_tests(function, Tier.DEFAULT)]
    assert missing == [], "run script/test --record tests/PATH"


def test_six_rounds_run_everything_that_needs_no_virtual_machine(suite):
    jobs = [job for share in SHARES for job in plan.required(suite, share)]
    run = {(function, job.tier) for job in jobs for function in job.functions}
    tests = [*suite.functions, *(test for function in suite.functions for test in suite.recorded.get(function, ()))]
    for test in tests:
        if not catalog.matches(test, suite.tiers.virtual_machines):
            function = catalog.function_of(test)
            assert (function, None) in run or (function, suite.tiers.of_test(test)) in run, test


def test_every_pattern_of_the_tiers_names_a_test(suite):
    for patterns in vars(suite.tiers).values():
        for pattern in map(catalog.function_of, patterns):
            candidates = [function for function in suite.functions if function.startswith(pattern)]
            assert any(catalog.matches(function, [pattern]) for function in candidates), (
                f"correct {pattern} in tiers.toml"
            )


def test_the_tests_of_features_and_mutations_run_by_default(suite):
    functions = {function for job in suite.default for function in job.functions}
    named = [test for test in suite.tiers.default if "::" in test]
    for test in [*named, *(mutation.test for mutation in MUTATIONS)]:
        assert catalog.function_of(test) in functions, test
        assert suite.tiers.of_test(test) is Tier.DEFAULT, test
        assert not re.search(r"mark\.(skip\b|xfail|skipif.*LONG)", markers_of(test)), test


def markers_of(test):
    file, name = catalog.function_of(test).split("::")
    markers = []
    for node in ast.parse((catalog.ROOT / file).read_text()).body:
        if getattr(node, "name", "") == name:
            markers += node.decorator_list
        elif isinstance(node, ast.Assign) and ast.unparse(node.targets[0]) == "pytestmark":
            markers.append(node.value)
    return "\n".join(text for text in map(ast.unparse, markers) if "parametrize" not in text)


def test_the_rotation_moves_on(suite):
    if not changed.has_history():
        pytest.skip("this copy lacks the project's history")
    commits = int(changed.git("rev-list", "--count", f"{suite.rotation.since}..HEAD"))
    assert commits <= ROUND_COMMITS, f"once share {suite.rotation.share} has passed, run script/test --next-round"
