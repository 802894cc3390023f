"""A test that needs an earlier release is skipped, with the reason, in a checkout that lacks it."""

import shutil
import subprocess

import pytest

from daemon.version import run_git
from tests import releases

pytestmark = pytest.mark.skipif(not shutil.which("git"), reason="needs git")


@pytest.fixture
def release(tmp_path):
    """Makes tmp_path/full, a repository with this release and one later commit."""
    (tmp_path / "full").mkdir()
    commit = "git -c user.name=test -c user.email=test@example.test -c commit.gpgsign=false commit -qam"
    script = f"git init -q && echo old >file && git add file && {commit} Old && echo new >file && {commit} New"
    subprocess.run(script, shell=True, cwd=tmp_path / "full", check=True)
    return releases.Release(run_git(tmp_path / "full", "rev-parse", "--short", "HEAD~"), "0.2.0", 0)


def test_a_full_clone_unpacks_the_release(release, tmp_path, monkeypatch):
    monkeypatch.setattr(releases, "ROOT", tmp_path / "full")
    try:
        releases.unpack(release, tmp_path)
    except pytest.skip.Exception as error:
        pytest.fail(f"the tests of upgrades would be skipped: {error}")
    assert (tmp_path / "file").read_text() == "old\n"


@pytest.mark.parametrize("checkout", ["shallow clone", "archive", "archive on a machine without git"])
def test_a_checkout_without_the_release_commit_skips_the_test(release, tmp_path, monkeypatch, checkout):
    run_git(tmp_path, "clone", "--depth=1", (tmp_path / "full").as_uri(), "copy")
    assert (tmp_path / "copy/file").exists()
    if checkout != "shallow clone":
        shutil.rmtree(tmp_path / "copy/.git")
    if checkout.endswith("without git"):
        monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setattr(releases, "ROOT", tmp_path / "copy")
    with pytest.raises(pytest.skip.Exception, match=r"needs release 0\.2\.0"):
        releases.unpack(release, tmp_path)
