"""Who is asked before a restore replaces data, with real terminals and daemons."""

import shlex
import subprocess
import sys
from pathlib import Path

import pytest

from lab.paths import ROOT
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
    return [sys.executable, "-m", "cli", *restore, "-H", f"unix://{api.path}"]


def test_a_volume_is_replaced_only_after_a_yes(tmp_path):
    with running() as api:
        words = back_up_and_change(api, tmp_path)
        assert "Continue? [y/N]" in type_command(shlex.join(words), "n\n", cwd=ROOT)
        assert b"pass --yes" in subprocess.run(words, stdin=subprocess.DEVNULL, capture_output=True).stderr
        assert Path(data(api, "data")).read_text() == "later"
        shown = run_on_terminal(words, "y\n", cwd=ROOT)
        assert "copy the files back from data.old-" in shown.splitlines()[-1]
        assert Path(data(api, "data")).read_text() == "backed up"
