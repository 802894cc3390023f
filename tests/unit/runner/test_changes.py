"""CI prefers the tests of what has changed. These tests use the real table, with small files in place of the source."""

from dataclasses import replace

import pytest

from tests.runner import catalog, changes, plan, rotation, tiers
from tests.runner.changes import Changes
from tests.runner.costs import Cost
from tests.runner.schedule import estimate
from tests.runner.suite import Suite

VALUES = "tests/integration/swarm/test_values.py"
AREAS = changes.read_areas()


@pytest.fixture(scope="module")
def suite():
    """On a day whose share lacks the tests of values. The costs are fixed, so that no recording fails these tests."""
    shares, functions = rotation.read(), catalog.read()
    fixed = {function.id: Cost(3, 6) for function in functions if not function.id.startswith("tests/unit/")}
    found = Suite(functions, tiers.read(), fixed, replace(shares, day=shares.share_of(VALUES)))
    assert found.rotation.share != shares.share_of(VALUES)
    return found


class Checkout:
    def __init__(self, root, suite):
        self.root, self.suite, self.passed = root, suite, {}
        for name in {catalog.file_of(function) for job in suite.rotating for function in job.functions}:
            self.edit(name)
        self.mark_passed(suite.rotating)

    def edit(self, name):
        (self.root / name).parent.mkdir(parents=True, exist_ok=True)
        with (self.root / name).open("a") as file:
            file.write("changed\n")

    def read(self):
        return Changes(self.suite.rotating, AREAS, self.passed, self.root)

    def mark_passed(self, jobs):
        self.passed = self.read().with_passed(jobs)

    def due(self):
        return {job.name for jobs in self.read().list_due() for job in jobs}

    def select(self):
        left_s = plan.CI_S - estimate(self.suite.default, plan.CORES).seconds
        selected = plan.fit(plan.list_further_jobs(self.suite, self.read().list_due()), left_s).jobs
        assert len(set(selected)) == len(selected)
        assert estimate(selected, plan.CORES).seconds <= left_s
        return {job.name: job for job in selected if job in self.suite.rotating}


@pytest.fixture
def checkout(tmp_path, suite):
    return Checkout(tmp_path, suite)


def test_a_change_in_env_selects_the_integration_tests_of_values(checkout, suite):
    assert VALUES not in checkout.select()
    checkout.edit("cli/swarm/env/importing.py")
    assert all(name.startswith(AREAS["cli/swarm/env"]) for name in checkout.due())
    checkout.edit("manager/wireguard/later.py")
    selected = checkout.select()
    assert VALUES in selected
    assert selected.keys() & {job.name for job in suite.share(suite.rotation.share)} - checkout.due()
    checkout.mark_passed(selected.values())
    assert checkout.due() == set()


def test_a_large_change_keeps_the_limit_and_displaces_no_small_one(checkout):
    for package in ("manager", "worker/engine", "daemon", "cli/swarm/env"):
        checkout.edit(f"{package}/module.py")
    due, selected = checkout.due(), checkout.select()
    assert any(name.startswith(AREAS["cli/swarm/env"]) for name in selected if "simulation" not in name)
    checkout.mark_passed(selected.values())
    assert checkout.due() == due - selected.keys() != set()


def test_a_changed_test_is_due_until_all_of_it_has_passed(checkout, suite):
    checkout.edit(VALUES)
    (job,) = (job for job in suite.rotating if job.name == VALUES)
    checkout.mark_passed([*suite.default, replace(job, functions=job.functions[:1])])
    assert checkout.due() == {VALUES}


def test_files_that_differ_between_copies_of_a_commit_are_no_change(checkout):
    for name in ("daemon/commit.txt", "daemon/__pycache__/main.pyc", "examples/shop/.env"):
        checkout.edit(name)
    assert checkout.due() == set()


def test_the_table_names_packages_and_tests_that_exist(suite):
    for package, tests in AREAS.items():
        assert (catalog.ROOT / package).is_dir()
        for test in tests:
            assert any(job.name.startswith(test) for job in suite.rotating), f"correct {test} in areas.toml"
    packages = {path.parent.name for path in catalog.ROOT.glob("*/__init__.py")}
    assert packages - {"tests", "benchmarks"} <= AREAS.keys()
    for job in suite.rotating:
        assert job.command or any(map(job.name.startswith, AREAS.values())), f"add {job.name} to areas.toml"
