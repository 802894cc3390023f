"""script/test tries a listed test once more: a copy of it runs tests made for this, as if it were root."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest

from lab.paths import ROOT
from tests import failures
from tests.support.waiting import DEADLINE_S

PASSES = """
def test_passes():
    pass
"""
FAILS_ONCE = """
import pathlib
import pytest
from tests.failures import LimitExceeded

@pytest.mark.parametrize("odd", ["a b::c[d]/$x'\\"*\\\\é\\n"])
def test_fails_once(odd):
    seen = pathlib.Path(__file__).with_name("seen")
    if not seen.exists():
        seen.touch()
        raise LimitExceeded
"""
LOSES_DATA_ONCE = """
import pathlib

def test_loses_data_once():
    seen = pathlib.Path(__file__).with_name("lost")
    assert seen.exists() or seen.touch()
"""
TEARS_DOWN_ONCE = """
import pathlib
import pytest
from tests.failures import LimitExceeded

@pytest.fixture
def torn():
    yield
    seen = pathlib.Path(__file__).with_name("torn")
    if not seen.exists():
        seen.touch()
        raise LimitExceeded

def test_is_torn_down_at_the_second_try(torn):
    pass
"""
ALWAYS_FAILS = """
from tests.failures import LimitExceeded

def test_always_fails():
    raise LimitExceeded("the reason")
"""
CRASHES_ONCE = """
import os
import pathlib

def test_crashes_once():
    seen = pathlib.Path(__file__).with_name("crashed")
    if not seen.exists():
        seen.touch()
        os._exit(3)
"""
REPORTS = """
import pathlib

def test_reports(capsys):
    pathlib.Path("site-ran").touch()
    with capsys.disabled():
        print("the table of faults")
"""
WAITS_FOR_SITE = """
import pathlib
import time

def test_waits():
    deadline = time.monotonic() + 30
    while not pathlib.Path("site-ran").exists():
        assert time.monotonic() < deadline
        time.sleep(0.05)
"""
SLOW = """
import pytest

@pytest.mark.thorough
def test_slow():
    pass
"""
SHARE_A_FIXTURE = """
import pathlib
import pytest
from tests.failures import LimitExceeded

@pytest.fixture(scope="module")
def daemon():
    return []

@pytest.fixture
def client(daemon):
    return daemon

@pytest.fixture(autouse=True)
def recorded(request):
    with open("ran", "a") as file:
        print(request.node.name, file=file)

def test_prepares(daemon):
    daemon.append("swarm")

def test_unrelated():
    pass

@pytest.mark.thorough
def test_of_another_stage(daemon):
    pass

def test_continues(client):
    assert client == ["swarm"]
    if not pathlib.Path("seen").exists():
        pathlib.Path("seen").touch()
        raise LimitExceeded

def test_later(daemon):
    pass
"""
TIMED = """
import pathlib
import pytest

@pytest.mark.\x74imed
def test_in_time():
    with open("ran", "a") as file:
        print("timed", file=file)

def test_happens():
    with open("ran", "a") as file:
        print("untimed", file=file)
"""
"""The escape keeps this file out of the stage timed."""


@pytest.fixture
def tree(tmp_path: Path) -> Path:
    """What script/test needs of a checkout, and no test yet."""
    (tmp_path / "script").mkdir()
    (tmp_path / "tests").mkdir()
    shutil.copy(ROOT / "script/test", tmp_path / "script")
    # Most of the time that a small session takes is hypothesis being loaded.
    (tmp_path / "pytest.ini").write_text(
        "[pytest]\naddopts = -p no:cacheprovider -p no:hypothesispytest -p no:asyncio\n"
    )
    shutil.copy(ROOT / "tests/failures.py", tmp_path / "tests")
    (tmp_path / ".venv").symlink_to(sys.prefix)
    programs = {tmp_path / "script/bootstrap": "exit 0", tmp_path / "bin/id": "echo 0"}
    (tmp_path / "bin").mkdir()
    for program, script in programs.items():
        program.write_text(f"#!/bin/sh\n{script}\n")
        program.chmod(0o755)
    return tmp_path


def add(tree: Path, path: str, text: str, *, listed: bool = True) -> None:
    with (tree / "tests/flaky.toml").open("a") as flaky:
        if listed:
            flaky.writelines(f'"tests/{path}::{name}" = "a cause"\n' for name in re.findall(r"def (test_\w+)", text))
    file = tree / "tests" / path
    file.parent.mkdir(exist_ok=True)
    file.write_text(text)


def run(tree: Path, *words: str) -> tuple[int, str, list[str]]:
    """Exit code, everything said, and the summary without times."""
    kept = {name: value for name, value in os.environ.items() if not name.startswith(("PYTEST", "SHOAL", "COV"))}
    done = subprocess.run(
        [tree / "script/test", *words],
        env=kept | {"PATH": f"{tree / 'bin'}:{os.environ['PATH']}"},
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        timeout=DEADLINE_S,
    )
    summary = done.stdout.partition("== summary")[2].splitlines()[1:]
    return done.returncode, done.stdout, [line.partition(", ")[0] for line in summary if "second try: " not in line]


def test_what_passes_at_the_second_try_is_flaky_and_the_run_is_green(tree: Path) -> None:
    add(tree, "e2e/test_one.py", PASSES + FAILS_ONCE)
    add(tree, "e2e/test_nothing_left.py", PASSES + TEARS_DOWN_ONCE)
    code, said, summary = run(tree, "--only", "e2e")
    assert code == 0, said
    assert "\nfailed in teardown: tests/e2e/test_nothing_left.py::test_is_torn_down_at_the_second_try\n" in said
    assert summary[0] == "e2e: ok"
    assert sorted(summary[1:-1]) == [
        "flaky: tests/e2e/test_nothing_left.py::test_is_torn_down_at_the_second_try",
        "flaky: tests/e2e/test_one.py::test_fails_once[a b::c[d]/$x'\"*\\\\\\xe9\\n]",
    ]
    assert summary[-1] == "all ok"


def test_the_second_try_includes_the_earlier_tests_that_share_a_fixture(tree: Path) -> None:
    add(tree, "integration/test_one.py", SHARE_A_FIXTURE)
    code, said, summary = run(tree, "--only", "integration")
    assert (code, summary[1]) == (0, "flaky: tests/integration/test_one.py::test_continues"), said
    first, second = ["prepares", "unrelated", "continues", "later"], ["prepares", "continues"]
    assert (tree / "ran").read_text().split() == [f"test_{name}" for name in first + second]


def test_the_site_stage_runs_beside_earlier_stages_and_has_a_second_try(tree: Path) -> None:
    add(tree, "site/test_site.py", REPORTS + FAILS_ONCE)
    add(tree, "transcripts/test_one.py", WAITS_FOR_SITE)
    code, said, summary = run(tree, "--only", "transcripts,site")
    assert code == 0, said
    assert summary[:2] == ["transcripts: ok", "site: ok"]
    assert summary[2].startswith("flaky: tests/site/test_site.py::test_fails_once[")
    assert "the table of faults" in said.partition("== site")[2]


def test_the_e2e_stage_runs_beside_integration_and_its_failure_fails_the_run(tree: Path) -> None:
    add(tree, "e2e/test_one.py", REPORTS + ALWAYS_FAILS)
    add(tree, "e2e/test_nothing_left.py", PASSES)
    add(tree, "integration/test_two.py", WAITS_FOR_SITE)
    code, said, summary = run(tree, "--only", "integration,e2e")
    assert (code, summary[:2]) == (1, ["integration: ok", "e2e: FAILED"]), said


@pytest.mark.parametrize("words", [(), ("--fail-fast",)])
def test_a_failure_of_the_site_stage_fails_the_run(tree: Path, words: tuple[str, ...]) -> None:
    add(tree, "site/test_site.py", ALWAYS_FAILS)
    code, _, summary = run(tree, "--only", "site", *words)
    assert code == 1
    assert summary == ["site: FAILED", "failed twice: tests/site/test_site.py::test_always_fails", "FAILED"]


def test_what_fails_twice_is_named_with_both_outputs(tree: Path) -> None:
    add(tree, "integration/test_one.py", PASSES + FAILS_ONCE + ALWAYS_FAILS)
    code, said, summary = run(tree, "--only", "integration")
    assert code == 1
    assert summary[0] == "integration: FAILED"
    assert summary[1].startswith("flaky: tests/integration/test_one.py::test_fails_once[")
    assert summary[2:] == ["failed twice: tests/integration/test_one.py::test_always_fails", "FAILED"]
    assert said.count('raise LimitExceeded("the reason")\n') == 2


@pytest.mark.parametrize(
    ("text", "words"),
    [
        pytest.param(FAILS_ONCE + PASSES, ("--", "-x"), id="tests that never ran"),
        pytest.param(LOSES_DATA_ONCE, (), id="a failure that is not about a limit"),
        pytest.param(CRASHES_ONCE, (), id="a crash"),
        pytest.param(
            "import nothing_of_that_name\n",
            ("--", "--continue-on-collection-errors"),
            id="tests that were not collected",
        ),
    ],
)
def test_no_second_try(tree: Path, text: str, words: tuple[str, ...]) -> None:
    add(tree, "integration/test_one.py", text)
    add(tree, "integration/test_two.py", FAILS_ONCE)
    code, said, summary = run(tree, "--only", "integration", *words)
    assert code == 1
    assert summary == ["integration: FAILED", "FAILED"]
    assert "== second try" not in said


@pytest.mark.parametrize(("stage", "listed"), [("integration", False), ("transcripts", True)])
def test_only_a_listed_test_that_needs_a_machine_gets_a_second_try(tree: Path, stage: str, listed: bool) -> None:
    add(tree, f"{stage}/test_one.py", FAILS_ONCE, listed=listed)
    code, said, summary = run(tree, "--only", stage)
    assert (code, summary) == (1, [f"{stage}: FAILED", "FAILED"])
    assert "== second try" not in said


def test_each_listed_test_exists() -> None:
    for node_id, cause in tomllib.loads(failures.FLAKY.read_text()).items():
        path, _, name = node_id.partition("::")
        assert f"def {name}(" in (ROOT / path).read_text()
        assert failures.gets_second_try(node_id), cause


def test_a_timed_test_runs_once_and_after_the_others(tree: Path) -> None:
    add(tree, "integration/test_one.py", TIMED)
    code, said, summary = run(tree, "--only", "integration,timed")
    assert (code, summary) == (0, ["integration: ok", "timed: ok", "all ok"]), said
    assert (tree / "ran").read_text().split() == ["untimed", "timed"]


def test_a_marker_of_a_whole_file_is_found(tree: Path) -> None:
    add(tree, "integration/test_one.py", "import pytest\npytestmark = pytest.mark.\x74imed\n" + ALWAYS_FAILS)
    code, said, summary = run(tree, "--only", "timed")
    assert (code, summary[0]) == (1, "timed: FAILED"), said


def test_a_slow_timed_test_runs_after_the_other_slow_ones(tree: Path) -> None:
    add(tree, "integration/test_one.py", TIMED + "pytestmark = pytest.mark.thorough\n")
    add(tree, "e2e/test_two.py", PASSES)
    add(tree, "differential/test_three.py", PASSES)
    code, said, summary = run(tree, "--only", "thorough")
    assert (code, summary) == (0, ["thorough: ok", "all ok"]), said
    assert (tree / "ran").read_text().split() == ["untimed", "timed"]


def test_fail_fast_goes_on_after_an_flaky_test_and_stops_after_a_failed_one(tree: Path) -> None:
    add(tree, "integration/test_one.py", FAILS_ONCE)
    add(tree, "differential/test_one.py", ALWAYS_FAILS)
    code, _, summary = run(tree, "--fail-fast", "--only", "integration,differential,kernel")
    assert code == 1
    assert summary[:2] == ["integration: ok", "differential: FAILED"]
    assert not any(line.startswith("kernel") for line in summary)


def test_all_ends_with_a_table_that_names_what_cannot_run(tree: Path) -> None:
    add(tree, "integration/test_one.py", PASSES + ALWAYS_FAILS + SLOW)
    add(tree, "e2e/test_two.py", "import pytest\n@pytest.mark.skip\ndef test_skipped(): pass\n")
    add(tree, "e2e/test_nothing_left.py", PASSES)
    add(tree, "differential/test_three.py", PASSES)
    (tree / "bin/uname").write_text("#!/bin/sh\necho aarch64\n")
    (tree / "bin/uname").chmod(0o755)
    code, _, summary = run(tree, "--all", "--only", "integration,e2e,thorough,kernel")
    rows = [[*words[:4], " ".join(words[5:])] for words in map(str.split, summary[:5])]
    assert (code, rows) == (
        1,
        [
            ["stage", "passed", "failed", "skipped", "result"],
            ["integration", "1", "1", "0", "FAILED"],
            ["e2e", "1", "0", "1", "ok"],
            ["thorough", "1", "0", "0", "ok"],
            ["kernel", "-", "-", "-", "skipped (it needs an x86_64 machine)"],
        ],
    )


def test_changed_runs_only_the_on_request_tests_of_the_changes(tree: Path) -> None:
    shutil.copy(ROOT / "tests/changed.py", tree / "tests")
    add(tree, "__init__.py", "")
    add(tree, "e2e/test_deploy.py", SLOW + ALWAYS_FAILS)
    add(tree, "e2e/test_other.py", SLOW.replace("pass", "assert False"))
    (tree / ".gitignore").write_text("__pycache__\n")
    git = ("git", "-c", "user.name=test", "-c", "user.email=test@example.test", "-c", "commit.gpgsign=false")
    for words in (("init", "-q"), ("add", "."), ("commit", "-qm", "first")):
        subprocess.run([*git, *words], cwd=tree, check=True, capture_output=True)
    assert run(tree, "--changed", "HEAD")[:2] == (
        0,
        "test: no on-request tests of the selected stages belong to the changes since HEAD\n",
    )
    assert run(tree, "--only", "lint", "--only", "unit")[0] == 2
    assert run(tree, "--changed", "absent")[0] == 2
    (tree / "cli/swarm/deploy").mkdir(parents=True)
    (tree / "cli/swarm/deploy/new.py").touch()
    code, said, summary = run(tree, "--changed", "HEAD")
    assert (code, [line.split()[:4] for line in summary[1:-1]]) == (0, [["thorough", "1", "0", "0"]]), said


def test_a_stage_whose_tests_were_all_skipped_is_not_reported_as_ok(tree: Path) -> None:
    add(tree, "transcripts/test_one.py", "import pytest\ndef test_skips():\n    pytest.skip()\n")
    code, _, summary = run(tree, "--only", "transcripts")
    assert (code, summary) == (0, ["transcripts: skipped (all of its tests)", "no failure"])
