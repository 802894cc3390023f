"""The promises of docs/reference/stability.md that no other test pins."""

import re

import pytest

from cli.main import main
from daemon.version import run_git
from lab.paths import ROOT
from tests.releases import RELEASES, require
from tests.support.commandreference import find_flags_by_command

COMMANDS = "docs/reference/commands.md"
"""tests/unit/manual checks that it is generated from the parsers."""


def list_commands_and_flags(reference):
    flags = find_flags_by_command(reference)
    return {*flags, *(f"{command} {flag}" for command, names in flags.items() for flag in names)}


def test_no_command_or_flag_of_the_last_release_goes_without_an_upgrade_step():
    require(RELEASES[0])
    released = list_commands_and_flags(run_git(ROOT, "show", f"{RELEASES[0].commit}:{COMMANDS}"))
    assert {"shoal deploy -f", "shoal node add --manager", "The daemon --data-root"} <= released
    changes = (ROOT / "CHANGELOG.md").read_text().partition(f"\n## {RELEASES[0].version}\n")[0]
    steps = changes.partition("**What you must do**")[2].partition("\n**")[0]
    assert steps
    gone = released - list_commands_and_flags((ROOT / COMMANDS).read_text())
    assert [name for name in gone if f"`{name.removeprefix('The daemon ')}`" not in steps] == []


@pytest.mark.parametrize(
    ("line", "code"),
    [("help", 0), ("ls", 1), ("lss", 2), ("ls --unknown", 2), ("scale", 2), ("exec shop_web -- true", 125)],
)
def test_exit_codes_without_a_daemon(line, code, tmp_path, monkeypatch):
    monkeypatch.setenv("DOCKER_HOST", f"unix://{tmp_path}/none")
    try:
        status = main(line.split())
    except SystemExit as leaving:
        status = leaving.code
    assert status == code


def test_the_page_names_tests_that_exist():
    names = re.findall(r"`((?:unit|e2e|integration|site)/\S+)`", (ROOT / "docs/reference/stability.md").read_text())
    assert names
    assert [name for name in names if not (ROOT / "tests" / name).exists()] == []
