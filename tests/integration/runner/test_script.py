"""A copy of script/test runs tests that are made for it."""

import json
import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from lab.paths import ROOT
from tests.runner import plan
from tests.runner.cpuclock import CpuClock
from tests.support.waiting import DEADLINE_S, until

pytestmark = pytest.mark.root

HEADER = """
import os, pathlib, subprocess, sys, time
import pytest
from tests.failures import LimitExceeded

def note(word):
    with open("notes", "a") as file:
        print(word, file=file)
    return pathlib.Path("notes").read_text().split().count(word)
"""
LATE_ONCE = "def test_late():\n  if note('late') == 1: raise LimitExceeded"
WITHOUT_COMMANDS = ("--skip", "lint,format,lint-ui,types,imports,seeds,generated")


class Checkout:
    def __init__(self, root):
        self.root = root
        shutil.copytree(ROOT / "tests/runner", root / "tests/runner")
        for name in ("script/test", "tests/__init__.py", "tests/isolation.py", "tests/failures.py"):
            self.write(name, (ROOT / name).read_text())
        (root / "lab").symlink_to(ROOT / "lab")
        (root / ".venv").symlink_to(sys.prefix)
        self.write("script/bootstrap", "#!/bin/sh\n")
        self.write("pytest.ini", "[pytest]\naddopts = -p no:cacheprovider -p tests.isolation\n")
        self.write(".gitignore", "__pycache__\nnotes\n")
        self.write("tests/tiers.toml", "")
        self.write("tests/costs.json", "{}")
        self.write("tests/areas.toml", "")
        self.write("tests/passed.json", "{}")
        self.set_shares({})
        # Most of the time of a small session goes to loading plugins.
        self.environment = {"PATH": os.environ["PATH"], "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}

    def write(self, name, text):
        (self.root / name).parent.mkdir(parents=True, exist_ok=True)
        (self.root / name).write_text(text)
        (self.root / name).chmod(0o755)

    def add(self, name, *tests):
        self.write(f"tests/{name}", "\n".join((HEADER, *tests)))

    def set_shares(self, shares):
        self.write("tests/rotation.json", json.dumps(shares))

    def commit(self, date):
        identity = ("-c", "user.name=test", "-c", "user.email=test@example.test")
        environment = self.environment | {"GIT_COMMITTER_DATE": date}
        for words in (("init",), ("add", "."), ("commit", "--allow-empty", "-m", "Change")):
            subprocess.run(["git", *identity, *words], cwd=self.root, env=environment, check=True, capture_output=True)

    def start(self, *words):
        output = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "text": True}
        return subprocess.Popen([self.root / "script/test", *words], env=self.environment, **output)

    def run(self, *words, status=0):
        self.write("notes", "")
        with self.start(*words) as process:
            output, _ = process.communicate(timeout=DEADLINE_S)
        assert process.returncode == status, output
        return output

    def notes(self):
        return (self.root / "notes").read_text().split()


@pytest.fixture
def checkout(tmp_path):
    return Checkout(tmp_path)


def noting(word):
    return f"def test_{word}(): note('{word}')"


def test_only_a_maintainers_run_prints_hints(checkout):
    checkout.add("e2e/test_new.py", noting("new"))
    output = checkout.run("tests/e2e", *WITHOUT_COMMANDS)
    assert "hint:" not in output
    assert output.splitlines()[-1] == "all ok"
    assert "hint: no recorded cost" in checkout.run("--all", *WITHOUT_COMMANDS)


def test_ci_runs_the_default_tests_the_share_of_the_commit_and_the_timed_tests(checkout):
    checkout.add("unit/test_unit.py", noting("unit"), "@pytest.mark.timed", noting("timed"))
    shares = {"first": 1, "second": 2}
    for name in shares:
        checkout.add(f"e2e/test_{name}.py", noting(name))
    checkout.set_shares({f"tests/e2e/test_{name}.py": share for name, share in shares.items()})
    checkout.commit("2026-12-29T12:00:00Z")
    checkout.run(*WITHOUT_COMMANDS)
    assert checkout.notes() == ["unit"]
    output = checkout.run("--ci", *WITHOUT_COMMANDS)
    assert checkout.notes() == ["unit", "first", "timed"]
    assert "the date 2026-12-29 selects the seeds and share 1 of 8" in output
    assert "hint: no recorded cost for tests in tests/e2e/test_first.py" in output

    checkout.commit("2026-12-30T12:00:00Z")
    checkout.run("--ci", *WITHOUT_COMMANDS)
    assert checkout.notes() == ["unit", "second", "timed"]


def test_ci_without_time_runs_the_default_tests_and_lists_the_others(checkout):
    checkout.add("unit/test_unit.py", noting("unit"), "@pytest.mark.timed", noting("timed"))
    checkout.commit("2026-12-29T12:00:00Z")
    output = checkout.run("--ci", f"--spent={plan.CI_S}", *WITHOUT_COMMANDS)
    assert checkout.notes() == ["unit"]
    assert "left out: tests/unit/test_unit.py (timed)\nno time for 1 jobs" in output
    assert "FAILED" in checkout.run("--ci", f"--spent={plan.CI_LIMIT_S}", *WITHOUT_COMMANDS, status=1)


def test_ci_runs_the_tests_of_a_changed_package_until_they_are_marked_as_passed(checkout):
    checkout.write("tests/areas.toml", 'product = ["e2e/"]')
    checkout.add("unit/test_unit.py", noting("unit"))
    checkout.add("e2e/test_good.py", noting("good"))
    checkout.add("e2e/test_bad.py", "def test_bad(): assert not note('bad')")
    checkout.set_shares({"tests/e2e/test_good.py": 2, "tests/e2e/test_bad.py": 2})
    checkout.run("--due", "--mark-passed", status=1)
    checkout.commit("2026-12-29T12:00:00Z")
    checkout.run("--ci", *WITHOUT_COMMANDS, status=1)
    assert checkout.notes() == ["unit", "bad"]

    checkout.write("product/module.py", "")
    checkout.commit("2026-12-29T13:00:00Z")
    checkout.commit("2026-12-29T14:00:00Z")
    shallow = checkout.root / "shallow"
    subprocess.run(["git", "clone", "-q", "--depth=1", checkout.root.as_uri(), shallow], check=True)
    checkout.root = shallow
    checkout.run("--ci", *WITHOUT_COMMANDS, status=1)
    assert sorted(checkout.notes()) == ["bad", "good", "unit"]


def test_a_job_that_exceeds_a_limit_is_repeated_and_reported(checkout):
    checkout.add("e2e/test_one.py", noting("earlier"), LATE_ONCE)
    assert "a second try alone: tests/e2e/test_one.py::test_late" in checkout.run("--fail-fast", "tests/e2e")
    assert checkout.notes() == ["earlier", "late"] * 2


@pytest.mark.parametrize(
    ("directory", "text", "tries"),
    [
        pytest.param("e2e", "def test_wrong(): assert note('wrong') > 1", 1, id="a wrong result"),
        pytest.param("e2e", "def test_crash(): os._exit(3)", 1, id="a crash"),
        pytest.param("e2e", "def test_exit(): os._exit(0)", 1, id="an early exit"),
        pytest.param("e2e", "def test_always(): raise LimitExceeded", 2, id="late twice"),
        pytest.param("e2e", "import nothing_of_that_name", 0, id="an import error"),
        pytest.param("e2e", "globals()['test_hidden'] = lambda: None", 0, id="a test that the catalog misses"),
        pytest.param("unit", "", 1, id="a unit test"),
    ],
)
def test_any_other_failure_fails_the_run(checkout, directory, text, tries):
    checkout.add(f"{directory}/test_one.py", LATE_ONCE, text)
    assert f"failed: tests/{directory}/test_one.py" in checkout.run("tests", status=1)
    assert checkout.notes().count("late") == tries


def test_a_default_test_cannot_be_renamed_unnoticed(checkout):
    checkout.write("tests/tiers.toml", 'default = ["e2e/test_one.py::test_one[old]"]')
    checkout.add("e2e/test_one.py", "@pytest.mark.parametrize('case', ['new'])", "def test_one(case): pass")
    assert "test_one[old], which does not exist" in checkout.run("--only", "e2e", status=1)


def test_a_run_without_tests_is_not_called_ok(checkout):
    checkout.add("unit/test_one.py", "def test_skipped(): pytest.skip('the reason')")
    output = checkout.run("--only", "unit")
    assert "the reason" in output
    assert output.endswith("no failure, but not run: unit\n")
    for words in (("--only", "unit", "--", "-k", "absent"), ("--only", "absent")):
        checkout.run(*words, status=2)


def test_mistakes_in_paths_and_files_are_named(checkout):
    checkout.add("unit/one_test.py", noting("found"))
    checkout.add("unit/helper.py", noting("missed"))
    checkout.run("tests/unit")
    assert checkout.notes() == ["found"]
    assert "helper.py has no tests" in checkout.run("tests/unit", "tests/unit/helper.py", status=2)
    checkout.set_shares({"tests/e2e/test_one.py": 99})
    assert "cannot read tests/rotation.json" in checkout.run(status=2)


def test_fail_fast_starts_nothing_after_a_failure(checkout):
    checkout.add("unit/test_one.py", "def test_wrong(): assert False")
    checkout.add("e2e/test_two.py", noting("later"))
    assert "failed: tests/unit/test_one.py::test_wrong" in checkout.run("--fail-fast", "tests", status=1)
    assert checkout.notes() == []


def test_a_lab_is_rebuilt_after_a_failure_and_for_another_heartbeat(checkout):
    checkout.add(
        "e2e/test_one.py",
        "@pytest.fixture(scope='module', autouse=True)\ndef lab(): note(os.environ['SHOAL_LAB_HEARTBEAT'])",
        noting("a"),
        "def test_b(): assert not note('b')",
        noting("c"),
        "@pytest.mark.heartbeat('1s')",
        noting("d"),
    )
    checkout.run("tests", status=1)
    assert checkout.notes() == ["20s", "a", "b", "20s", "c", "1s", "d"]


def test_an_interrupted_run_ends_its_jobs_and_removes_their_files(checkout):
    checkout.add("e2e/test_one.py", "def test_waits(tmp_path): note(f'{os.getpid()} {tmp_path}'); time.sleep(1000)")
    checkout.write("notes", "")
    with checkout.start("tests") as process:
        pid, directory = until(lambda: checkout.notes() or None)
        process.terminate()
        assert process.wait(DEADLINE_S) == 130
    assert not Path("/proc", pid).exists()
    assert not Path(directory).exists()


def test_the_recorded_cost_includes_a_process_that_nobody_waits_for(checkout):
    if not CpuClock().is_counting:
        pytest.skip("this kernel has no performance counters")
    checkout.write("busy.py", "import time\nwhile time.process_time() < 0.5: pass")
    busy = "def test_busy(): subprocess.run(['setsid', '--fork', sys.executable, 'busy.py'], capture_output=True)"
    checkout.add("e2e/test_one.py", busy, noting("idle"))
    checkout.run("--record", "tests")
    costs = json.loads((checkout.root / "tests/costs.json").read_text())["tests/e2e/test_one.py"]
    assert costs["test_busy"][0] > 0.4 > costs["test_idle"][0]
    assert list(json.loads((checkout.root / "tests/rotation.json").read_text())) == ["tests/e2e/test_one.py"]
