"""The version and commit of clones, archives and built packages, on small real git repositories."""

import os
import re
import shutil
import subprocess
import sys
import zipfile
from itertools import pairwise

import pytest
from packaging.version import Version

from daemon import VERSION, version
from lab.paths import ROOT

pytestmark = pytest.mark.skipif(not shutil.which("git"), reason="needs git")
FILES = ("setup.py", "shoal.py", "pyproject.toml", "README.md", ".gitattributes")
FILES += ("daemon/__init__.py", "daemon/source.py", "daemon/version.py")
NOON = "2026-12-26T12:00:00Z"


def git(directory, *arguments, date=NOON):
    identity = ["-c", "user.name=test", "-c", "user.email=test@localhost"]
    environment = {"PATH": os.environ["PATH"], "GIT_COMMITTER_DATE": date, "GIT_AUTHOR_DATE": date}
    command = ["git", *identity, *map(str, arguments)]
    return subprocess.run(command, cwd=directory, env=environment, check=True, capture_output=True, text=True).stdout


def add_commit(repository, date=NOON):
    git(repository, "commit", "--allow-empty", "-m", "Change", date=date)
    return head(repository)


def head(repository):
    return git(repository, "rev-parse", "HEAD")[:8]


def commit_of(tree):
    version.commit.cache_clear()
    return version.commit(tree)


def python(tree, code):
    return subprocess.run([sys.executable, "-c", code], cwd=tree, check=True, capture_output=True, text=True).stdout


def package_version(tree):
    return python(tree, "import setup; print(setup.package_version())").strip()


def assert_ascending(*versions):
    for lower, higher in pairwise(versions):
        assert Version(lower) < Version(higher)
        if shutil.which("dpkg"):
            subprocess.run(["dpkg", "--compare-versions", lower, "lt", higher], check=True)


@pytest.fixture
def repository(tmp_path):
    root = tmp_path / "repository"
    (root / "daemon").mkdir(parents=True)
    for name in FILES:
        shutil.copy(ROOT / name, root / name)
    (root / version.STAMP).write_text("$Format:%H %ct$\n")
    git(root, "init", "-b", "main")
    git(root, "add", ".")
    add_commit(root)
    return root


def test_each_later_commit_sorts_higher(repository):
    versions = ["0.1.0", VERSION, package_version(repository)]
    assert versions[-1] == f"{VERSION}+20261226120000.1.g{head(repository)}"
    for _ in range(7):
        add_commit(repository)
    # The same second, as after a rebase, from commit 9 to 10; a clock that is behind; the next day.
    for date in (NOON, NOON, "2020-01-01T00:00:00Z", "2026-12-27T00:00:00Z"):
        add_commit(repository, date)
        versions.append(package_version(repository))
    assert_ascending(*versions, f"{Version(VERSION).major}.{Version(VERSION).minor}.{Version(VERSION).micro + 1}")


def test_a_shallow_clone_and_an_archive_sort_between_their_neighbors(repository, tmp_path):
    before = package_version(repository)
    commit = add_commit(repository, "2026-12-27T00:00:00Z")
    shallow, archive = tmp_path / "shallow", tmp_path / "archive"
    git(tmp_path, "clone", "--depth=1", repository.as_uri(), shallow)
    git(repository, "archive", "-o", tmp_path / "archive.zip", "HEAD")
    shutil.unpack_archive(tmp_path / "archive.zip", archive)
    add_commit(repository, "2026-12-28T00:00:00Z")
    for tree in (shallow, archive):
        assert commit_of(tree) == commit
        assert_ascending(before, package_version(tree), package_version(repository))


def test_the_commit_of_a_clone_is_read_without_git(repository, tmp_path, monkeypatch):
    packed, detached, worktree = (tmp_path / name for name in ("packed", "detached", "worktree"))
    first = head(repository)
    git(repository, "worktree", "add", "-b", "other", worktree)
    git(repository, "worktree", "add", "--detach", detached)
    second, third = add_commit(worktree), add_commit(repository, "2026-12-27T00:00:00Z")
    git(tmp_path, "clone", repository, packed)
    git(packed, "pack-refs", "--all")
    assert package_version(worktree).endswith(f".2.g{second}")
    monkeypatch.setenv("PATH", str(tmp_path / "nothing"))
    assert [commit_of(tree) for tree in (detached, worktree, repository, packed)] == [first, second, third, third]
    assert version.format_banner(repository) == f"Shoal version {VERSION}, build {third}"
    assert version.with_commit(repository) == f"{VERSION}+{third}"


def test_a_copy_without_git_does_not_take_the_commit_of_a_repository_around_it(repository):
    copy = repository / "vendor"
    shutil.copytree(repository, copy, ignore=shutil.ignore_patterns(".git"))
    assert commit_of(copy) == ""
    assert version.format_banner(copy) == f"Shoal version {VERSION}, build unknown"
    assert version.with_commit(copy) == package_version(copy) == VERSION


def test_a_damaged_repository_has_no_commit(repository):
    (repository / ".git/HEAD").write_bytes(b"\xff\0")
    assert commit_of(repository) == ""


def test_a_wheel_from_a_source_distribution_has_the_commit(repository, tmp_path):
    (repository / "README.md").write_text("changed")
    expected = package_version(repository)
    assert expected.endswith(f".g{head(repository)}.dirty")
    python(repository, "from setuptools import build_meta; build_meta.build_sdist('dist')")
    assert git(repository, "diff", "--name-only").split() == ["README.md"]
    subprocess.run(["tar", "-xf", repository / f"dist/shoal-{expected}.tar.gz", "-C", tmp_path], check=True)
    for source in (repository, tmp_path / f"shoal-{expected}"):
        python(source, "from setuptools import build_meta; build_meta.build_wheel('dist')")
        installed = tmp_path / f"from-{source.name}"
        with zipfile.ZipFile(source / f"dist/shoal-{expected}-py3-none-any.whl") as wheel:
            wheel.extractall(installed)
        assert commit_of(installed / "shoal") == f"{head(repository)}-dirty"


def test_shoald_prints_version_and_commit():
    command = [sys.executable, "-m", "daemon.main", "--version"]
    output = subprocess.run(command, cwd=ROOT, check=True, capture_output=True, text=True).stdout
    assert output == f"Shoal version {VERSION}, build {commit_of(ROOT) or 'unknown'}\n"


def test_the_changelog_begins_with_this_release():
    assert re.findall(r"^## (\S+)", (ROOT / "CHANGELOG.md").read_text(), re.MULTILINE)[0] == VERSION
