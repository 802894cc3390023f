"""Two clones of one commit give the same plan, and no task gets a revoked or local value, or loses one, in silence.

Each seed draws a project and edits of its layout. The users follow whatever a refusal advises, and the results are read
from the containers. `tests/unit/cli/deploy/test_layouts.py` tries many more layouts without a daemon.
"""

import contextlib
import io
import os
import random
import re
import shlex
import shutil
from unittest import mock

import pytest

from cli.main import main
from lab.paths import ROOT
from tests.integration.shoald import running
from tests.releases import V0_7_0, client_prefix, unpack
from tests.support import earlierclients
from tests.support.deploy import SHOAL
from tests.support.layouts import EDITS, Tree
from tests.support.team import Clone
from tests.support.typed import type_command

pytestmark = pytest.mark.root
ADVICE = re.compile(r"shoal (env (?:mv|import).*?)(?:\. |$)", re.MULTILINE)
REMOTE = "--no-project-mounts"


@pytest.fixture(scope="module")
def api():
    with running(before=earlierclients.START, checkout=ROOT) as found:
        found.ok("POST", "/swarm/init", {"AdvertiseAddr": "127.0.0.1", "ListenAddr": "127.0.0.1"})
        yield found.at("1.44")


@pytest.fixture
def ann(api, tmp_path):
    clone = Clone(api, tmp_path, "ann", "shop")
    yield clone
    run(clone, ".", "rm", "shop", "--volumes", "--yes")


def run(clone, directory, *words):
    """Returns the status and the output. In this process, which saves the start of an interpreter."""
    printed, path = io.StringIO(), clone.directory / directory
    with (
        mock.patch.dict(os.environ, clone.environment | {"PWD": str(path)}, clear=True),
        contextlib.chdir(path),
        contextlib.redirect_stdout(printed),
        contextlib.redirect_stderr(printed),
    ):
        status = main(words)
    print(f"{path}$ shoal {shlex.join(words)}\n{printed.getvalue()}")
    return status, printed.getvalue()


def follow(clone, directory, *words, depth=0):
    """Runs a command, and after each refusal the first command that it advises."""
    for _ in range(len(EDITS)):
        status, output = run(clone, directory, *words)
        if not status:
            return output
        if "pass --yes" in output:
            words = (*words, "--yes")
            continue
        advice = ADVICE.search(output)
        assert advice is not None, output
        assert depth < 2, output
        follow(clone, directory, *shlex.split(advice[1]), depth=depth + 1)
    pytest.fail(f"the advice does not help: {output}")


def within(tree, files):
    return {f"{tree.home}/{name}": text for name, text in files.items()}


def seen_by_task(clone):
    script = "echo $VERSION $KEY $(cat /run/secrets/token) $(cat /conf/auth.conf)"
    return clone.docker("exec", clone.containers()["web"], "sh", "-c", script).split()


def change_what_git_does_not_keep(clone):
    clone.directory = clone.directory.rename(clone.directory.with_name("other-name"))
    for path in clone.directory.rglob("*"):
        if ".git" not in path.parts:
            path.chmod(path.stat().st_mode | 0o020)
            os.chown(path, 1001, 1001)
            os.utime(path, (5, 5))


@pytest.mark.parametrize("seed", range(8))
def test_two_clones_give_the_same_plan(ann, seed):
    rng = random.Random(seed)
    tree = Tree.draw(rng)
    home, auth = tree.home, f"{tree.directory}/auth.conf"
    ann.commit(within(tree, tree.tracked_files("1")))
    ann.write(within(tree, tree.private_files("revoked")))
    assert auth in follow(ann, home, "env", "import", "-f", tree.compose)
    follow(ann, home, "env", "import", "--stack=shop", auth)
    follow(ann, home, "deploy", "shop")
    follow(ann, home, "env", "set", "--stack=shop", "KEY=rotated", f"{tree.secret}=rotated", f"{auth}=rotated")

    ann.git("rm", "-rq", ".")
    ann.git("clean", "-fdq")
    # To remove one env file and add another is a rename, as far as anyone can tell.
    for edit in (*rng.sample(EDITS[:4], rng.randint(1, 4)), rng.choice(EDITS[4:])):
        tree = tree.edited(edit, rng)
    ann.commit(within(tree, tree.tracked_files("2")))
    ann.write(within(tree, tree.private_files("revoked")))
    if "new.env" in tree.more_env_files:
        output = follow(ann, home, "env", "import", "-f", tree.compose)
        assert "other clones lack" not in output, "that advice would store a revoked file"
    follow(ann, home, "deploy", "shop", *rng.choice([(), ("-f", tree.compose)]))
    assert seen_by_task(ann) == ["2", "rotated", "rotated", "rotated"]

    bob = ann.clone("bob")
    bob.write(within(tree, rng.choice([{}, tree.private_files("local")])))
    change_what_git_does_not_keep(bob)
    directory = rng.choice([".", home, os.path.dirname(f"{home}/{tree.compose}")])
    file = os.path.relpath(f"{home}/{tree.compose}", directory)
    assert "nothing would change" in run(bob, directory, "deploy", "-f", file, "--dry-run")[1]

    output = follow(bob, ".", "rollback", "shop", "1")
    assert seen_by_task(bob)[:3] == ["1", "rotated", "rotated"]
    assert f"gets the {tree.directory}/auth.conf of revision 1" in output, "only a deployment can make a new copy"


def compose(keys, top=""):
    base = "image: busybox, init: true, restart: always, command: sleep 1d, deploy: {update_config: {monitor: 100ms}}"
    return {"compose.yaml": f"services:\n  web: {{{base}, {keys}}}\n{top}"}


def decline(clone, line):
    return type_command(f"{SHOAL} {line}", "n\n", cwd=clone.directory, env=clone.environment)


def test_lost_files_and_added_variables_need_confirmation(ann):
    ann.commit(compose("env_file: web.env, volumes: ['./conf:/conf:ro']") | {"conf/index.html": "page"})
    ann.write({"web.env": "KEY=one\n", "conf/auth.conf": "deny"})
    ann.deploy()
    ann.env("import")
    bob = ann.clone("bob")
    assert "[y/N]" in decline(bob, "deploy")
    assert bob.read("web", "/conf/auth.conf") == b"deny"
    bob.write({"web.env": "DEBUG=1\n"})
    assert "adds DEBUG" in decline(bob, "env import")
    assert "DEBUG" not in bob.env("ls")
    assert "pass --yes" in bob.env("import", status=1)
    bob.env("import", "--yes")
    assert "pass --yes" in bob.deploy(status=1)
    output = bob.deploy("--yes")
    assert "loses auth.conf" in output
    assert "DEBUG: bob@" in output
    assert "write .env:GEO" in bob.env("set", "GEO=1")

    assert "shop_web uses web.env" in bob.env("unset", "web.env", status=1)
    bob.commit(compose("user: '1'"))
    bob.deploy()
    bob.env("unset", "web.env")
    assert "web.env" not in bob.env("ls")
    assert bob.env("get", "KEY", "--previous") == "one\n"
    change_what_git_does_not_keep(bob)
    assert "deploy shop" in bob.deploy("--dry-run")


def test_a_tracked_file_with_hidden_changes_is_stored_by_its_name(ann):
    files = compose("env_file: [.env, web.env], secrets: [token]", "secrets: {token: {file: token.key}}")
    ann.commit(files | {".env": "KEY=changeme\n", "token.key": "ciphertext"})
    ann.git("update-index", "--skip-worktree", ".env", "token.key")
    ann.write({".env": "KEY=real\n", "token.key": "real", "web.env": "A=1\n"})
    follow(ann, ".", "env", "import")
    bob = ann.clone("bob")
    bob.deploy()
    assert (bob.variables("web")["KEY"], bob.read("web", "/run/secrets/token")) == ("real", b"real")
    bob.env("set", "token.key=rotated")
    assert bob.read("web", "/run/secrets/token") == b"rotated"
    assert "nothing would change" in ann.deploy("--dry-run")


def test_the_plan_names_an_older_stored_file_and_an_untracked_config(ann):
    def files(name):
        top = f"secrets: {{key: {{file: {name}.key}}}}\nconfigs: {{a: {{file: a.conf}}, b: {{file: b.conf}}}}"
        return compose(f"env_file: {name}.env, secrets: [key], configs: [a, b]", top)

    ann.commit(files("old") | {"a.conf": "tracked", ".gitignore": "*.env\n*.key\nb.conf"})
    ann.write({"old.env": "KEY=revoked\n", "old.key": "revoked", "b.conf": "private"})
    assert "b.conf: git does not track" in ann.env("import")
    ann.deploy()
    bob = ann.clone("bob")
    bob.write({"b.conf": "local"})
    ann.commit(files("new"))
    ann.write({"new.env": "KEY=rotated\n", "new.key": "rotated"})
    ann.env("import", "new.env", "new.key")
    assert "may be revoked" not in ann.deploy()
    output = bob.deploy("--dry-run")
    assert "gets the stored old.env, old.key in place of new.env, new.key" in output
    assert ("a.conf" in output, "b.conf: git does not track" in output) == (False, True)
    assert "returns to old.env" in follow(ann, ".", "rollback", "shop", "1", "--dry-run")
    assert "pass --yes" in ann.command("rollback", "shop", "1", status=1)


def test_the_plan_names_stored_files_that_are_renamed_with_their_service(ann):
    keys = "env_file: [{path: opt.env, required: false}], volumes: ['./conf:/conf:ro']"
    ann.commit(compose(keys) | {"conf/index.html": "page", "etc/index.html": "page"})
    ann.write({"opt.env": "KEY=one\n", "conf/tls.key": "key"})
    ann.env("import")
    ann.env("import", "conf/tls.key")
    ann.deploy()
    bob = ann.clone("bob")
    bob.replace("compose.yaml", "web:", "app:")
    assert "lose the stored" not in bob.deploy("--prune", "--dry-run")
    bob.replace("compose.yaml", "opt.env", "extra.env")
    bob.replace("compose.yaml", "./conf:", "./etc:")
    output = bob.deploy("--prune", "--dry-run")
    assert "lose the stored opt.env" in output
    assert "lose the stored conf/tls.key" in output


def test_a_first_import_takes_the_files_of_the_live_revision(ann):
    ann.commit(compose("cap_add: [SYS_ADMIN]") | {"prod.yaml": "services: {web: {cap_add: !reset []}}"})
    ann.write({".env": "COMPOSE_FILE=compose.yaml:prod.yaml\n"})
    ann.deploy()
    bob = ann.clone("bob")
    (bob.directory / ".env").write_text("KEY=hunter2\n", encoding="utf-16")
    output = bob.env("import", status=1)
    assert "UTF-8" in output
    assert "hunter2" not in output.replace("\\x00", "")
    (bob.directory / ".env").unlink()
    assert "from compose.yaml, prod.yaml" in bob.env("import")
    assert "nothing would change" in ann.deploy("--dry-run")


def test_a_tracked_text_file_needs_no_ro(ann):
    ann.commit(compose("volumes: ['./a.conf:/a.conf']") | {"a.conf": "a"})
    assert "is a text file that git tracks, so it is copied as with :ro" in ann.deploy(REMOTE)
    script = "cat /a.conf; (echo b >/a.conf) 2>/dev/null || echo ' is read-only'"
    assert ann.docker("exec", ann.containers()["web"], "sh", "-c", script).strip() == "a is read-only"
    assert "nothing would change" in ann.clone("bob").deploy(REMOTE, "--dry-run")
    ann.git("rm", "-q", "--cached", "a.conf")
    assert "--copy-project-mounts" in ann.deploy(REMOTE, status=1), "the copy was no consent"


def test_a_writable_path_needs_the_flag_once_and_an_empty_directory_is_a_volume_of_the_user(ann):
    mounts = "user: '991:992', volumes: ['./a.conf:/a.conf', './b.conf:/b.conf:ro', './data:/data']"
    ann.commit(compose(mounts) | {"a.conf": "a\0", "b.conf": "b\0", "data/.gitkeep": ""})
    assert "--copy-project-mounts" in ann.deploy(REMOTE, status=1)
    ann.deploy(REMOTE, "--copy-project-mounts")
    assert ann.docker("exec", ann.containers()["web"], "stat", "-c", "%u:%g", "/data").strip() == "991:992"
    assert "nothing would change" in ann.clone("bob").deploy(REMOTE, "--dry-run")
    ann.replace("compose.yaml", ":ro", "")
    assert "b.conf is on this machine" in ann.deploy(REMOTE, status=1)


@pytest.fixture(scope="module")
def old_client(tmp_path_factory):
    """The prefix with which a clone runs release 0.7.0."""
    unpack(V0_7_0, release := tmp_path_factory.mktemp("release"))
    return client_prefix(release)


def test_the_copies_of_release_0_7_0_are_compared(ann, old_client):
    files = compose("secrets: [a, b], volumes: ['./conf:/conf:ro']", "secrets: {a: {file: a}, b: {file: conf/b}}")
    ann.commit(files | {"a": "ciphertext", "conf/.gitignore": "auth.conf"})
    ann.write({"conf/auth.conf": "deny", "conf/b": "revoked"})
    bob = ann.clone("bob")
    ann.prefix = old_client
    ann.env("import")
    ann.deploy()
    output = follow(bob, ".", "deploy", "--dry-run")
    assert "loses auth.conf, which git does not track" in output
    assert "loses b" in output
    bob.write({"conf/auth.conf": "deny", "conf/b": "revoked"})
    change_what_git_does_not_keep(bob)
    assert "nothing would change" in follow(bob, ".", "deploy", "shop", "--dry-run")

    bob.write({"a": "real"})
    follow(bob, ".", "env", "import", "--stack=shop", "a")
    ann.env("set", "conf/b=rotated")
    assert "gets conf/b from this machine" in follow(ann, ".", "deploy")
    assert "does not get the stored a" in follow(ann, ".", "rollback", "shop", "1", "--dry-run")


@pytest.mark.parametrize("is_imported", [False, True])
def test_a_stack_of_release_0_7_0_deploys_without_a_change(ann, old_client, is_imported):
    mounts = "volumes: ['./conf:/conf:ro', './a.conf:/a.conf', './kept:/kept', './data:/data']"
    files = compose(f"user: '991', env_file: web.env, secrets: [key], {mounts}", "secrets: {key: {file: conf/key}}")
    ann.commit(files | {"conf/a/b": "1", "conf/a.b": "2", "a.conf": "a", "kept/.gitkeep": ""})
    ann.write({"web.env": "KEY=one\n", "conf/key": "key", "conf/auth.conf": "deny"})
    ann.prefix = old_client
    if is_imported:
        ann.env("import")
    ann.deploy(REMOTE, "--copy-project-mounts")
    ann.prefix, before = [], ann.containers()
    ann.deploy(REMOTE, "--copy-project-mounts")
    assert ann.containers() == before
    assert "nothing would change" in ann.deploy(REMOTE, "--dry-run")


def deploy_local_values(ann, old_client, local_files):
    """Release 0.7.0 stores the values, and then deploys with these changed local files. Returns the command."""
    files = compose("env_file: ../web.env, secrets: [token]", "secrets: {token: {file: ../token}}")
    ann.commit({"deploy/compose.yaml": files["compose.yaml"]})
    ann.write({"web.env": "KEY=first\nSAME=1\nREMOVED=1\n", "token": "first"})
    deploy = "deploy", "shop", "-f", "deploy/compose.yaml"
    ann.prefix = old_client
    ann.env("import", "--stack=shop", "-f", "deploy/compose.yaml")
    ann.write(local_files)
    ann.command(*deploy)
    ann.prefix = []
    return deploy


@pytest.mark.parametrize("choice", ["unchanged", "local", "stored"])
def test_local_values_that_release_0_7_0_has_deployed_are_not_replaced_by_older_ones(ann, old_client, choice):
    rotated = {"web.env": "KEY=rotated\nSAME=1\nADDED=1\n", "token": "rotated"}
    deploy = deploy_local_values(ann, old_client, {} if choice == "unchanged" else rotated)
    before = ann.containers()
    if choice != "unchanged":
        status, output = run(ann, ".", *deploy)
        assert status
        assert "ADDED, KEY, REMOVED, token" in output
        assert run(ann.clone("bob"), ".", *deploy)[0]
    if choice == "stored":
        follow(ann, ".", "env", "export", "--stack=shop", "../exported")
        shutil.copytree(ann.directory / "../exported", ann.directory, dirs_exist_ok=True)
        assert not run(ann, ".", *deploy)[0]
        assert (ann.variables("web")["KEY"], ann.read("web", "/run/secrets/token")) == ("first", b"first")
    else:
        if choice == "local":
            follow(ann, ".", "env", "unset", "--stack=shop", "REMOVED")
        follow(ann, ".", *deploy)
        assert ann.containers() == before


@pytest.mark.parametrize(
    ("local_env", "change"),
    [("REMOVED=1\n", ""), ("", "REMOVED"), ("REMOVED=1\nADDED=1\n", "ADDED")],
    ids=["unchanged", "removed", "added"],
)
def test_a_new_clone_keeps_the_variables_that_release_0_7_0_has_deployed(ann, old_client, local_env, change):
    deploy = deploy_local_values(ann, old_client, {"web.env": f"KEY=first\nSAME=1\n{local_env}"})
    bob, before = ann.clone("bob"), ann.containers()
    status, output = run(bob, ".", *deploy)
    assert (bool(status), ann.containers()) == (bool(change), before)
    if change:
        assert f"would get a change of {change}" in output
        assert "shoal env import" not in output
        assert not run(bob, ".", "deploy", "shop", "--dry-run")[0], "release 0.7.0 accepts this command"
        follow(bob, ".", "env", "export", "--stack=shop", "../exported")
        shutil.copytree(bob.directory / "../exported", bob.directory, dirs_exist_ok=True)
        assert not run(bob, ".", *deploy)[0]


def test_a_rollback_to_local_values_of_release_0_7_0_keeps_the_stored_ones(ann, old_client):
    deploy = deploy_local_values(ann, old_client, {})
    ann.replace("deploy/compose.yaml", "env_file:", "labels: [version=2], env_file:")
    assert not run(ann, ".", *deploy)[0]
    follow(ann, ".", "env", "set", "--stack=shop", "KEY=rotated", "token=rotated")
    follow(ann, ".", "rollback", "shop", "1")
    assert (ann.variables("web")["KEY"], ann.read("web", "/run/secrets/token")) == ("rotated", b"rotated")
    follow(ann, ".", "env", "set", "--stack=shop", "KEY=third")
    assert ann.variables("web")["KEY"] == "third"


@pytest.mark.parametrize(("file", "has_local_file"), [("deploy/compose.yaml", False), ("deploy/prod.yaml", True)])
def test_a_service_of_release_0_7_0_gets_further_stored_files(ann, old_client, file, has_local_file):
    top = "secrets: {db: {file: ./db}, db_key: {file: ../key}}"
    ann.commit({file: compose("env_file: ../web.env, secrets: [db, db_key]", top)["compose.yaml"], "deploy/db": "db"})
    ann.write({"web.env": "KEY=first\n", "key": "first"})
    ann.prefix = old_client
    ann.env("import", "--stack=shop", "-f", file)
    bob = ann.clone("bob")
    if has_local_file:
        bob.write({"web.env": "KEY=outdated\n"})
    ann.write({file: compose("secrets: [db]", top)["compose.yaml"]})
    ann.deploy("shop")
    assert not run(bob, ".", "deploy", "shop")[0]
    assert (bob.variables("web")["KEY"], bob.read("web", "/run/secrets/db_key")) == ("first", b"first")


def test_an_export_adds_no_file_without_an_author_to_a_project(ann, tmp_path):
    ann.commit(compose("env_file: [web.env, Dockerfile.dockerignore]"))
    ann.write({"web.env": "", "Dockerfile.dockerignore": ""})
    ann.env("import")
    bob = ann.clone("bob")
    assert "wrote web.env" in bob.env("export", ".")
    assert not (bob.directory / "Dockerfile.dockerignore").exists()
    bob.env("export", str(tmp_path / "empty"))
    assert (tmp_path / "empty/Dockerfile.dockerignore").exists()
