"""Generated layouts and edits with real git, and without Compose or a daemon: each private file that a clone's Compose
file names leads to its stored values, once the printed advice is followed."""

from __future__ import annotations

import contextlib
import os
import random
import re
import subprocess

import pytest

from api.errors import InvalidArgument
from api.types.stacks import Origin, Result, RevisionView, StackHistory
from api.types.values import EnvFileUse, Field, Layout, Move, Part, ServiceUses, StackValues, Use, Value, ValuesView
from cli.swarm.common import git
from cli.swarm.deploy import origin
from cli.swarm.deploy.values import renames
from cli.swarm.deploy.values.checkout import Checkout
from cli.swarm.deploy.values.root import find_root, list_recorded_files
from cli.swarm.deploy.values.stored import Stored
from manager.stacks.values.files import with_moved_file
from tests.support.layouts import EDITS, Tree
from tests.support.team import GIT_USER

MOVE = re.compile(r"shoal env mv --stack shop (\S+) (\S*\w)")


def run_git(directory, *words):
    subprocess.run(["git", *GIT_USER, *words], cwd=directory, capture_output=True, check=True)


def write(directory, files):
    for name, text in files.items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_text(text)


def commit(top, files, home="."):
    write(top / home, files)
    run_git(top, "init", "--template=")
    run_git(top, "add", ".")
    run_git(top, "commit", "-m", f"Change {min(files)}")
    return git.describe(top)


def imported(tree):
    env_files = [tree.env_file, *tree.more_env_files]
    uses = ServiceUses(
        fields=[Use(field=Field.SECRET, key="shop_token", parts=[Part(file=tree.secret)])],
        env_files=[EnvFileUse(file=file) for file in env_files],
        unstored=["never.env"],
    )
    values = [Value(file=tree.env_file, name="KEY", data=b"stored"), Value(file=tree.secret, data=b"stored")]
    values.append(Value(file="old.env", name="OLD", data=b"1"))
    layout = Layout(files=[tree.compose], variable_files=[".env"])
    return StackValues(id="shop", layout=layout, env_files=env_files, values=values, uses={"shop_web": uses})


def open_checkout(record, files):
    stored = Stored(
        ValuesView(layout=record.layout, env_files=record.env_files, values=record.values, uses=record.uses)
    )
    root = find_root(stored, files)
    files = files or list_recorded_files("shop", stored.layout, root)
    checkout = Checkout("shop", {}, stored, root=root, files=files, profiles=[])
    renames.refuse_replacements(checkout, renames.find_replacements(checkout))
    return checkout


def follow_advice(record, files):
    for _ in range(10):
        try:
            open_checkout(record, files)
        except InvalidArgument as error:
            old, new = MOVE.findall(error.message)[0]
            record = with_moved_file(record, Move(old=old, new=new), [], token="", certificate="")
        else:
            return record
    pytest.fail("the advice does not help")


@pytest.mark.parametrize("seed", range(20))
def test_the_stored_files_are_found_after_any_edit_and_from_any_directory(seed, tmp_path):
    rng = random.Random(seed)
    tree = Tree.draw(rng)
    record, home = imported(tree), tmp_path / tree.home
    edits = [*rng.sample(EDITS[:3], rng.randint(0, 3)), rng.choice(EDITS[4:])]
    for edit in edits:
        tree = tree.edited(edit, rng)
    commit(tmp_path, tree.tracked_files("2"), tree.home)
    write(home, tree.private_files("local"))
    with contextlib.chdir(home):
        moved = follow_advice(record, rng.choice([[], [tree.compose]]))
    assert len(edits) > 1 or moved == record, "to add or drop a file needs no command"
    for directory in sorted({tmp_path, home, (home / tree.compose).parent}):
        with contextlib.chdir(directory):
            files = [os.path.relpath(home / tree.compose)]
            checkout = open_checkout(follow_advice(moved, files), files)
        assert checkout.stored_variables(home / tree.env_file) == {"KEY": "stored"}
        assert checkout.stored.content_of(checkout.name_of(home / tree.secret)) == b"stored"


@pytest.mark.parametrize("recorded", [".gitconfig", "shop/stack.yml", "shop/compose.yaml"])
def test_the_root_follows_no_certificate_and_stays_in_the_repository(recorded, tmp_path, monkeypatch):
    def find(certificate, files):
        layout = Layout(files=[recorded], variable_files=[".env"], certificate=certificate)
        return find_root(Stored(ValuesView(layout=layout)), files)

    write(tmp_path, {".gitconfig": "", "shop/stack.yml": ""})
    monkeypatch.chdir(project := tmp_path / "shop")
    assert find("dev", ["stack.yml"]) == project
    write(project, {"compose.yaml": ""})
    assert find("dev", []) == project
    (project / ".git").mkdir()
    assert find("", ["stack.yml"]) == project


def test_a_file_is_compared_with_the_bytes_of_the_commit(tmp_path):
    (tmp_path / "link").symlink_to("private")
    commit(tmp_path, {"hidden": "a\n", "windows": "a\n"})
    run_git(tmp_path, "update-index", "--skip-worktree", "hidden")
    write(tmp_path, {"hidden": "b\n", "windows": "a\r\n", "private": "a", "staged": "a"})
    run_git(tmp_path, "add", "staged")
    names = ("hidden", "windows", "link", "staged")
    assert [name for name in names if not git.differs_from_commit(tmp_path / name)] == ["windows"]


def test_a_rebased_commit_is_not_lost_and_a_newer_one_needs_no_history(tmp_path):
    base, picked, live = (commit(tmp_path, {name: "1"}) for name in "abc")
    run_git(tmp_path, "checkout", base)
    commit(tmp_path, {"d": "1"})
    run_git(tmp_path, "cherry-pick", picked)
    assert git.list_missing(tmp_path, live, git.describe(tmp_path)) == [f"{live} Change c"]
    time = git.commit_time(tmp_path)
    revision = RevisionView(number=1, time="", result=Result.SUCCEEDED, commit="abc", origin=Origin(commit_time=time))
    history = StackHistory(revisions=[revision])
    assert origin.describe_newer_commits(history, time - 1, ["web"]) == ["the live commit abc is newer than this one"]
    assert origin.describe_newer_commits(history, time, ["web"]) == []
