"""Whose keys git uses. That it fetches repositories is in tests/integration."""

import contextlib
import os
import shutil
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from api.errors import InvalidArgument, NotFound, Upstream
from worker.engine.builder import git

SSH = shutil.which("ssh")
RECORD = """#!/bin/sh
{{ echo "agent $SSH_AUTH_SOCK"; {ssh} -G "$@"; }} >{told}
exit 1
"""
"""In place of ssh: writes down what ssh would do."""


@contextlib.asynccontextmanager
async def agent(name: str) -> AsyncIterator[Path]:
    yield Path("/client") / name


@contextlib.asynccontextmanager
async def nobody(name: str) -> AsyncIterator[Path]:
    raise NotFound(f"no ssh agent {name}")
    yield Path()


@pytest.mark.parametrize(
    ("remote", "ref", "directory"),
    [
        ("https://host/repo.git", "HEAD", ""),
        ("https://host/repo.git#v1:sub", "v1", "sub"),
        ("https://host/repo.git?branch=dev&subdir=a%2Fb", "refs/heads/dev", "a/b"),
        ("https://host/repo.git?tag=v1#:sub", "refs/tags/v1", "sub"),
        ("https://host/repo.git?ref=dev", "dev", ""),
    ],
)
def test_a_git_url_is_split_into_repository_ref_and_directory(remote: str, ref: str, directory: str) -> None:
    assert git.is_git(remote)
    assert git.parse(remote) == git.GitSource("https://host/repo.git", ref, directory)


@pytest.mark.parametrize("query", ["branch=a&tag=b", "branch=a#b", "colour=red", "branch=--x y"])
def test_invalid_git_addresses_are_refused(query: str) -> None:
    with pytest.raises(InvalidArgument):
        git.parse(f"https://host/repo.git?{query}")


@pytest.mark.skipif(SSH is None, reason="needs ssh")
@pytest.mark.parametrize(("provided", "socket"), [(agent, "/client/default"), (nobody, ""), (None, "")])
async def test_ssh_gets_no_keys_but_those_of_the_clients_agent(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, provided: git.Agent | None, socket: str
) -> None:
    (tmp_path / "ssh").write_text(RECORD.format(ssh=SSH, told=tmp_path / "files/told"))
    (tmp_path / "ssh").chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    monkeypatch.setenv("SSH_AUTH_SOCK", "/root/agent")
    (tmp_path / "files").mkdir()
    with pytest.raises(Upstream):
        await git.fetch(git.parse("git@host.invalid:app"), tmp_path / "files", provided)
    told = (tmp_path / "files/told").read_text().splitlines()
    assert told[0] == f"agent {socket}"
    assert [line for line in told if line.startswith("identityfile")] == ["identityfile none"]


@pytest.mark.root
@pytest.mark.skipif(shutil.which("bwrap") is None, reason="needs bubblewrap")
async def test_git_sees_and_changes_only_its_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The script in place of ssh is a child of git, and tries what git could."""
    (tmp_path / "marker").write_text("of the host")
    (tmp_path / "ssh").write_text(f"#!/bin/sh\ncat {tmp_path}/marker >read; touch {tmp_path}/written; exit 1\n")
    (tmp_path / "ssh").chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    (tmp_path / "files").mkdir()
    with pytest.raises(Upstream):
        await git.fetch(git.parse("git@host.invalid:app"), tmp_path / "files")
    assert (tmp_path / "files/read").read_text() == ""
    assert not (tmp_path / "written").exists()
