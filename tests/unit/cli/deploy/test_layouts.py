"""Generated layouts and edits with real git, and without Compose or a daemon: each private file that a clone's Compose
file names leads to its stored values, once the printed advice is followed."""

import contextlib
import os
import random
import re
import subprocess

import pytest
from msgspec.structs import replace

from api.errors import InvalidArgument
from api.rules.stacks.directories import describe_archive
from api.types.stacks import Origin, Result, RevisionBody, RevisionView, StackHistory
from api.types.swarm import (
    DIRECTORY,
    ContainerSpec,
    FileTarget,
    ReplicatedJob,
    SecretReference,
    ServiceMode,
    ServiceSpec,
    TaskSpec,
)
from api.types.values import (
    CopyUse,
    EnvFileUse,
    Field,
    Layout,
    Move,
    Part,
    ServiceUses,
    StackValues,
    Use,
    Value,
    ValuesView,
)
from cli.swarm.common import git
from cli.swarm.deploy import origin
from cli.swarm.deploy.model import StackService
from cli.swarm.deploy.translate.copies import copy_of
from cli.swarm.deploy.values import renames
from cli.swarm.deploy.values.checkout import Checkout
from cli.swarm.deploy.values.copies import LiveCopies
from cli.swarm.deploy.values.root import find_root, list_recorded_files
from cli.swarm.deploy.values.stored import Stored
from cli.swarm.env.layout import _prefer_live_files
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
    for deployed, lines in (time - 1, ["the live commit abc is newer than this one"]), (time, []):
        body = RevisionBody(commit=git.describe(tmp_path), origin=Origin(commit_time=deployed))
        assert origin.describe_newer_commits(tmp_path, history, body, ["web"]) == lines


def test_the_commit_of_a_job_is_lost_unless_a_rollback_has_left_it_behind(tmp_path):
    old, new = (commit(tmp_path, {name: "1"}) for name in "ab")
    specs = [ServiceSpec(name="web"), ServiceSpec(name="migrate", mode=ServiceMode(replicated_job=ReplicatedJob()))]
    only_job = RevisionView(
        number=2, time="", result=Result.SUCCEEDED, services=specs, commit=new, other_commits={"web": old}
    )
    rollback = replace(only_job, commit=old, other_commits={"migrate": new}, rollback_to=1)
    for live, lost in (only_job, [f"{new} Change b"]), (rollback, []):
        assert origin.list_lost_commits(tmp_path, StackHistory(revisions=[live]), old, ["web", "migrate"]) == lost


def test_with_a_record_of_release_0_7_0_a_file_is_dropped_beside_an_optional_one(tmp_path, monkeypatch, capsys):
    tree, rng = Tree(".", "compose.yaml", "web.env", True, "token.key", "conf"), random.Random(0)
    record = imported(tree)
    record.uses["shop_web"] = replace(record.uses["shop_web"], unstored=None)
    monkeypatch.chdir(tmp_path)
    commit(tmp_path, tree.edited("remove env", rng).tracked_files("2"))
    write(tmp_path, {"never.env": "OLD=revoked"})
    checkout = open_checkout(record, [])
    assert "loses the stored old.env" in capsys.readouterr().err
    with pytest.raises(InvalidArgument, match="in place of old"):
        renames.refuse_replacements(checkout, renames.find_replacements(checkout), is_import=True)
    for edit in ("rename env", "rename secret"):
        write(tmp_path, tree.edited(edit, rng).tracked_files("3"))
        with pytest.raises(InvalidArgument, match="env mv"):
            open_checkout(record, [])


def web_with(**settings):
    return ServiceSpec(name="shop_web", task_template=TaskSpec(container_spec=ContainerSpec(**settings)))


def test_the_files_of_a_revision_bring_no_privilege_that_does_not_run(tmp_path):
    def translate(files):
        return [web_with(capability_add=["CAP_SYS_ADMIN"] if len(files) > 1 else [])]

    def choose(*live):
        history = StackHistory(revisions=[revision], present=[web_with(capability_add=list(live))])
        return _prefer_live_files([str(tmp_path / "a.yaml")], tmp_path, history, translate)

    write(tmp_path, {"a.yaml": "", "b.yaml": ""})
    revision = RevisionView(number=1, time="", result=Result.SUCCEEDED, origin=Origin(files=["a.yaml", "b.yaml"]))
    assert (len(choose()), len(choose("CAP_SYS_ADMIN"))) == (1, 2)
    with pytest.raises(InvalidArgument, match="with -f"):
        choose("CAP_CHOWN")


def test_a_false_record_keeps_no_copy_hides_no_loss_and_leads_nowhere_else(tmp_path):
    def mounting(name):
        return web_with(secrets=[SecretReference(secret_name=name, file=FileTarget(name="/conf", mode=DIRECTORY))])

    commit(tmp_path, {"compose.yaml": "services: {}", "conf/page": "1"})
    source = tmp_path / "conf"
    record = CopyUse(target="/conf", name="shop_conf-1", untracked={"../other": "key"}, certificate="dev")
    view = ValuesView(
        layout=Layout(files=["compose.yaml"], variable_files=[".env"]),
        values=[Value(file="key", data=b"1", overrides=True)],
        uses={"shop_web": ServiceUses(copies=[record])},
        directories={record.name: describe_archive(copy_of(str(source), {"auth": b"deny"}).data)},
    )
    checkout = Checkout("shop", {}, Stored(view), root=tmp_path, files=[str(tmp_path / "compose.yaml")], profiles=[])
    live, wanted = LiveCopies(checkout, mounting(record.name)), CopyUse(target="/conf", name="shop_conf-2")
    copied = {"/conf": (source, copy_of(str(source)))}
    assert not list(live.find_replacements(copied))
    assert live.keep_equal(StackService(spec=mounting(wanted.name), after=[]), [wanted], copied) == [wanted]
    live.note_lost_files(wanted, *copied["/conf"])
    assert live.notes == ["shop_web (/conf): loses auth"]


@pytest.mark.parametrize(
    ("modes", "restricted"),
    [
        ({".": 0o700, "page": 0o600}, ["/conf", "/conf/page"]),
        ({"page": 0o640}, ["/conf/page"]),
        ({"page": 0o664, "new": 0o600}, []),
    ],
)
def test_a_plan_names_the_copied_files_that_become_unreadable(tmp_path, modes, restricted):
    commit(tmp_path, {"compose.yaml": "services: {}", "conf/page": "1", "conf/key": "2", "conf/gone": "3"})
    source = tmp_path / "conf"
    for name, mode in {".": 0o755, "page": 0o644, "gone": 0o644, "key": 0o600}.items():
        (source / name).chmod(mode)
    directories = {"shop_conf-1": describe_archive(copy_of(str(source)).data)}
    stored = Stored(ValuesView(layout=Layout(files=["compose.yaml"], variable_files=[".env"]), directories=directories))
    checkout = Checkout("shop", {}, stored, root=tmp_path, files=[str(tmp_path / "compose.yaml")], profiles=[])
    secret = SecretReference(secret_name="shop_conf-1", file=FileTarget(name="/conf", mode=DIRECTORY))
    (source / "gone").rename(source / "new")
    for name, mode in modes.items():
        (source / name).chmod(mode)
    live = LiveCopies(checkout, web_with(secrets=[secret]))
    live.note_restricted_files(CopyUse(target="/conf", name="shop_conf-2"), source, copy_of(str(source)))
    assert (live.restricted_files, len(live.notes)) == (restricted, 1 if restricted else 0)


def test_an_archive_inside_another_repository_has_no_commit(tmp_path):
    assert commit(tmp_path, {"notes": "x"})
    write(tmp_path, {"shop/compose.yaml": ""})
    assert git.describe(tmp_path / "shop") == ""


def test_above_the_directory_of_the_import_that_directory_is_named_before_a_move(tmp_path, monkeypatch):
    commit(tmp_path, {"deploy/compose.yaml": ""})
    monkeypatch.chdir(tmp_path)
    with pytest.raises(InvalidArgument, match=f"imported in {tmp_path}/deploy, run this command there.*env mv"):
        list_recorded_files("shop", Layout(files=["compose.yaml"]), tmp_path)
