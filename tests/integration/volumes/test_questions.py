"""Who is asked before a restore replaces data, with real terminals and daemons."""

import shlex
import sys
from pathlib import Path

import pytest

from lab.paths import ROOT
from tests import releases
from tests.integration.shoald import running
from tests.integration.volumes.test_backup_repositories import data, volume
from tests.support.typed import run_on_terminal, type_command

pytestmark = pytest.mark.root


def back_up_and_change(api, tmp_path):
    """Returns the words of a restore."""
    (repository := tmp_path / "repository").mkdir()
    (credentials := tmp_path / "backup.env").write_text("RESTIC_PASSWORD=secret")
    source = ["--repository", str(repository), "--credentials", str(credentials)]
    api.ok("POST", "/volumes/create", {"Name": "data"})
    Path(data(api, "data")).write_text("backed up")
    assert volume(api, "backup", "shop", "--volume", "data", *source).returncode == 0
    Path(data(api, "data")).write_text("later")
    restore = ["volume", "restore", "shop", "--replace", *source]
    return [sys.executable, "-m", "daemon.main", *restore, "-H", f"unix://{api.path}"]


def test_a_person_is_asked_and_a_command_under_ssh_is_not(tmp_path):
    with running() as api:
        words = back_up_and_change(api, tmp_path)
        assert "Continue? [y/N]" in type_command(shlex.join(words), "n\n", cwd=ROOT)
        assert Path(data(api, "data")).read_text() == "later"
        shown = run_on_terminal(words, "n\n", cwd=ROOT)
        assert "Plan:" not in shown
        assert "copy the files back from data.old-" in shown.splitlines()[-1]
        assert Path(data(api, "data")).read_text() == "backed up"


def test_a_daemon_of_0_7_0_restores_after_a_yes_but_not_in_a_dry_run(tmp_path):
    (tree := tmp_path / "release").mkdir()
    releases.unpack(releases.V0_7_0, tree)
    with running(checkout=tree) as api:
        words = back_up_and_change(api, tmp_path)
        assert "runs an earlier release" in run_on_terminal([*words, "--dry-run"], cwd=ROOT)
        assert Path(data(api, "data")).read_text() == "later"
        assert "Continue? [y/N]" in type_command(shlex.join(words), "y\n", cwd=ROOT)
        assert Path(data(api, "data")).read_text() == "backed up"
