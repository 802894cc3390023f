"""`shoal env` with real clones and Compose, on a swarm of one node. Results are read from the containers."""

import json
import re
import signal
import subprocess

import pytest

from lab.paths import HTTP_TOOLS
from tests.integration.shoald import running
from tests.releases import V0_6_0, client_prefix, unpack
from tests.support.deploy import SHOAL
from tests.support.team import Clone
from tests.support.users import SHA512
from tests.support.waiting import DEADLINE_S, until

pytestmark = pytest.mark.root

BASE = """
x-base: &base
  image: busybox
  init: true
  restart: always
  command: [sh, -c, '[ "$$API_KEY" != crash ] && exec sleep 1d']
  deploy: {update_config: {monitor: 500ms}, rollback_config: {monitor: 200ms}, restart_policy: {delay: 100ms}}
"""
SHOP = f"""{BASE}
services:
  web:
    <<: *base
    environment:
      API_KEY: ${{API_KEY:?}}
      URL: db://app:${{PASSWORD}}@db
      LEVEL: ${{LEVEL:-info}}
      VERSION: "1"
  worker:
    <<: *base
    env_file: worker.env
    secrets: [token]
secrets:
  token: {{file: token.bin}}
"""
PRIVATE = {".env": "API_KEY=one\nPASSWORD=secret\n", "worker.env": "QUEUE=orders\n", "token.bin": "first"}
AWKWARD = "a \"b\" 'c' $D ${E} $$ # f\\n\\\n{{g}} {{.Node.ID}} ü\r\n=end\\"


@pytest.fixture(scope="module")
def api():
    with running(before=f"PATH={HTTP_TOOLS}:$PATH; ") as found:
        found.ok("POST", "/swarm/init", {"AdvertiseAddr": "127.0.0.1", "ListenAddr": "127.0.0.1"})
        yield found.at("1.44")


@pytest.fixture
def ann(api, tmp_path):
    clone = Clone(api, tmp_path, "ann", "shop")
    yield clone
    for stack in {"shop", *clone.docker("stack", "ls", "--format", "{{.Name}}").split()}:
        clone.shoald("rm", stack, "--volumes", "--yes")


@pytest.fixture
def shop(ann):
    """Deployed from local files, which were imported afterwards."""
    ann.commit({"compose.yaml": SHOP}, "Open the shop")
    ann.write(PRIVATE)
    assert "shoal env import" in ann.deploy()
    assert "differ" not in ann.env("import")
    return ann


def test_a_fresh_clone_deploys_and_no_local_file_changes_a_value(shop):
    before = shop.containers()
    bob = shop.clone("bob")
    output = bob.deploy()
    assert "stored in the swarm" in output
    assert "Open the shop" in output
    assert bob.command("ps").count("running") == 2, "other commands find the stack too"

    bob.write({".env": "API_KEY=dev\nLEVEL=debug\n", "worker.env": "QUEUE=dev\n", "token.bin": "dev"})
    bob.write({"compose.override.yaml": "services: {web: {environment: {DEBUG: '1'}}}"})
    bob.environment |= {"API_KEY": "dev", "LEVEL": "debug"}  # as direnv exports them
    assert "ignored: .env (API_KEY, LEVEL), worker.env (QUEUE), token.bin" in bob.deploy()
    assert "which stay: API_KEY, QUEUE, token.bin" in bob.env("import", "--dry-run")
    assert "--env-file would replace" in bob.deploy("--env-file=.env", status=1)
    bob.environment["API_KEY"] = "other"
    assert "API_KEY has another value in the shell" in bob.deploy(status=1)
    assert shop.containers() == before


def test_set_needs_no_checkout_and_restarts_only_the_users_of_a_value(shop, tmp_path):
    before = shop.containers()
    ops = Clone(shop.api, tmp_path, "ops", "empty")
    ops.directory.mkdir()
    shop.docker("service", "update", "-d", "--label-add=hot=fix", "shop_web")
    ops.env("set", "--stack=shop", f"PASSWORD={AWKWARD}", "LEVEL=debug")
    variables = shop.variables("web")
    assert (variables["URL"], variables["LEVEL"]) == (f"db://app:{AWKWARD}@db", "debug")
    assert shop.containers()["worker"] == before["worker"]
    assert shop.api.ok("GET", "/services/shop_web")["Spec"]["Labels"]["hot"] == "fix"

    binary = bytes(range(256)) + b"\n"
    done = ops.shoald("env", "set", "--stack=shop", "token.bin", f"worker.env:NEW={AWKWARD}", stdin=binary)
    assert done.returncode == 0, done.stderr
    assert (shop.read("worker", "/run/secrets/token"), shop.variables("worker")["NEW"]) == (binary, AWKWARD)
    assert shop.shoald("env", "get", "token.bin").stdout == binary
    assert shop.env("get", "token.bin", "--previous") == "first"

    shop.env("unset", "LEVEL", "QUEUE")
    assert shop.variables("web")["LEVEL"] == "info"
    assert "QUEUE" not in shop.variables("worker")
    changed = shop.containers()
    shop.clone("bob").deploy()
    assert shop.containers() == changed, "Compose gives the same specs as the command without it"


def test_a_failed_set_is_undone_and_a_rollback_keeps_the_present_values(shop):
    output = shop.env("set", "API_KEY=crash", status=1)
    assert "the earlier API_KEY is stored again" in output
    assert (shop.variables("web")["API_KEY"], shop.env("get", "API_KEY")) == ("one", "one\n")
    assert shop.env("get", "API_KEY", "--previous") == "crash\n"

    shop.env("set", "API_KEY=two")
    shop.replace("compose.yaml", 'VERSION: "1"', 'VERSION: "2"')
    shop.deploy()
    shop.env("set", "API_KEY=three")
    shop.command("rollback")
    variables = shop.variables("web")
    assert (variables["API_KEY"], variables["VERSION"], shop.env("get", "API_KEY")) == ("two", "2", "two\n")
    assert "stay as they are now, and not as in revision 1: API_KEY" in shop.command("rollback", "1")
    variables = shop.variables("web")
    assert (variables["API_KEY"], variables["VERSION"]) == ("two", "1")

    shop.command("history", "--clear", "--yes")
    assert "no earlier values" in shop.env("get", "API_KEY", "--previous", status=1)
    shop.env("set", "API_KEY=four")
    assert shop.variables("web")["API_KEY"] == "four"


MIGRATED = f"""{BASE}
services:
  migrate:
    image: busybox
    command: [sh, -c, 'echo "migrating $$DB"; [ "$$DB" != bad ] && [ "$$DB" != worse ]']
    environment: {{DB: "${{DB}}"}}
    deploy: {{mode: replicated-job, restart_policy: {{condition: none}}}}
  web:
    <<: *base
    command: [httpd, -f]
    environment: {{DB: "${{DB}}"}}
    depends_on: {{migrate: {{condition: service_completed_successfully}}}}
    labels:
      shoal.http.host: shop.test
      shoal.http.port: "80"
      shoal.http.tls: "off"
      shoal.http.basic-auth: "secret:admins"
secrets:
  admins: {{file: admins.txt}}
"""


def test_a_failed_job_holds_back_each_set_and_passwords_are_reported_as_they_are(ann):
    bob, eve = SHA512, SHA512.replace("bob:", "eve:")
    ann.commit({"compose.yaml": MIGRATED})
    ann.write({".env": "DB=one\n", "admins.txt": bob})
    ann.env("import")
    assert ann.deploy().count("shop_migrate  | migrating one\n") == 1
    web = ann.containers()["web"]
    assert "shop_migrate: has run again with the earlier values" in ann.env("set", "DB=bad", status=1)
    output = ann.env("set", "DB=worse", f"admins.txt={eve}", status=1)
    assert ann.containers()["web"] == web
    assert "the earlier passwords still work for shop_web" in output
    assert ann.env("get", "admins.txt") == bob

    ann.env("set", f"admins.txt={eve}")
    assert "has only set admins.txt, which stays" in ann.command("rollback", status=1)
    ann.command("history", "--clear", "--yes")
    assert "nothing would change" in ann.deploy("--dry-run")


def test_a_deployment_does_not_undo_a_value_that_was_set_by_hand(shop):
    shop.docker("service", "update", "--env-add=API_KEY=rotated", "shop_web")
    assert "shoal env set API_KEY" in shop.deploy(status=1)
    shop.command("history", "--clear", "--yes")
    assert "shoal env set API_KEY" in shop.deploy(status=1)
    before = shop.containers()
    shop.env("set", "API_KEY=rotated")
    shop.deploy()
    assert (shop.containers(), shop.variables("web")["API_KEY"]) == (before, "rotated")


def test_files_that_are_imported_one_by_one_use_the_stored_variables(ann):
    ann.commit({"compose.yaml": SHOP.replace("    secrets: [token]\n", "")})
    ann.write(PRIVATE | {"worker.env": "URL=db://${PASSWORD}\nSLOT={{.Task.Slot}}\n"})
    ann.deploy()
    before = ann.containers()
    ann.env("import", ".env", "worker.env")
    bob = ann.clone("bob")
    bob.write({".env": "PASSWORD=dev\n", "worker.env": "URL=db://${PASSWORD}\n"})
    assert "change" not in bob.env("import", "worker.env")
    assert "URL contains the earlier value of PASSWORD" in bob.env("set", "API_KEY=two", "PASSWORD=new")
    bob.deploy()
    assert (bob.variables("web")["API_KEY"], bob.variables("worker")["SLOT"]) == ("two", "1")
    assert bob.containers()["worker"] == before["worker"]


def test_bad_input_changes_nothing(ann):
    ann.commit({"compose.yaml": SHOP})
    assert "run shoal env import first" in ann.env("set", "--stack=shop", "A=b", status=1)
    ann.write({name: text for name, text in PRIVATE.items() if name != "token.bin"})
    assert "token.bin is missing" in ann.env("import", status=1)
    ann.write({"token.bin": "x" * 600_000})
    assert "larger than" in ann.env("import", status=1)
    assert "stores no values" in ann.env("ls", "--stack=shop", status=1)
    ann.commit({"token.bin": "placeholder"})
    ann.write(PRIVATE)
    assert "git tracks token.bin" in ann.env("import", status=1)
    ann.git("rm", "-q", "--cached", "token.bin")
    ann.env("import")
    listed = ann.env("ls", "--json")
    refused = {
        ("set", "A=1", "2B=x"): "invalid name",
        ("set", "../x=1"): "invalid name",
        ("set", "COMPOSE_FILE=x"): "no setting of Compose",
        ("set", "A=1", f"B={'x' * 100_001}"): "larger than",
        ("set", "API_KEY"): "the input has no value",
        ("unset", "API_KEY", "NOPE"): "no value NOPE",
        ("import", "nope.env"): "nope.env is missing",
        ("import", "compose.yaml"): "neither as an env file nor as a secret",
    }
    for words, text in refused.items():
        assert text in ann.env(*words, status=1), words
    assert ann.env("ls", "--json") == listed


def test_values_are_exported_kept_by_rm_and_cleared_only_with_consent(shop, tmp_path):
    shop.command("rm", "shop", "--yes")
    bob = shop.clone("bob")
    bob.env("export", ".")
    assert {name: (bob.directory / name).read_text() for name in PRIVATE} == PRIVATE
    assert (bob.directory / ".env").stat().st_mode & 0o777 == 0o600
    bob.write({".env": "MINE=1\n"})
    assert "exists, with other content" in bob.env("export", ".", status=1)
    assert "only copy" in bob.env("clear", status=1)
    assert "delete the stored values" in bob.command("rm", "shop", "--volumes", "--yes")
    assert "stores no values" in shop.env("ls", status=1)


def test_included_extended_and_tracked_files_work_unchanged(ann):
    ann.commit(
        {
            "compose.yaml": f"""{BASE}
include: [parts/cache.yaml]
services:
  web:
    <<: *base
    extends: {{file: parts/common.yaml, service: app}}
    command: sh -c "exec sleep ${{TIME}}"
    environment: [PASSED, "MODE=${{MODE}}"]
    env_file: [defaults.env, "${{STAGE}}.env", {{path: local.env, required: false}}]
    ports: ["${{PORT}}:80"]
    secrets: [key]
secrets: {{key: {{environment: KEY}}}}
""",
            "parts/cache.yaml": f"{BASE}\nservices: {{cache: {{<<: *base, environment: [SIZE], env_file: cache.env}}}}",
            "parts/common.yaml": "services: {app: {env_file: common.env}}",
            ".env": "MODE=plain\nSTAGE=prod\nPORT=18480\nTIME=1d\n",
            "defaults.env": "COLOR=red\nNAME=default\n",
        }
    )
    ann.write(
        {"prod.env": "NAME='p $r'\n", "parts/.env": "SIZE=9\n", "parts/cache.env": "C=1\n", "parts/common.env": "D=2\n"}
    )
    ann.environment["KEY"] = "from the shell"
    ann.deploy()
    before = ann.containers()
    ann.env("import")
    bob = ann.clone("bob")
    bob.write({"local.env": "NAME=dev\n"})
    bob.deploy()
    assert bob.containers() == before

    bob.env("set", "MODE=fancy", "PASSED=yes", "NAME=other", "KEY=new", "D=3")
    variables = bob.variables("web")
    assert [variables[name] for name in ("MODE", "PASSED", "NAME", "D", "COLOR")] == [
        "fancy",
        "yes",
        "other",
        "3",
        "red",
    ]
    assert (bob.read("web", "/run/secrets/key"), bob.containers()["cache"]) == (b"new", before["cache"])
    changed = bob.containers()
    for pair in ("SIZE=10", "PORT=18481"):
        assert "stored for the next deployment" in bob.env("set", pair)
    assert bob.containers() == changed
    bob.env("set", "defaults.env:COLOR=blue")
    assert "SIZE: bob@" in bob.deploy()
    assert (bob.variables("cache")["SIZE"], bob.variables("web")["COLOR"]) == ("10", "blue")
    assert bob.api.ok("GET", "/services/shop_web")["Spec"]["EndpointSpec"]["Ports"][0]["PublishedPort"] == 18481


@pytest.mark.parametrize("is_live", [True, False])
def test_an_override_is_recorded_only_if_the_stack_has_its_settings(ann, is_live):
    ann.commit({"compose.yaml": SHOP})
    ann.write(PRIVATE)
    override = {"compose.override.yaml": "services: {web: {environment: {DEBUG: '1'}}}"}
    ann.write(override if is_live else {})
    ann.deploy()
    ann.write(override)
    assert ("from compose.yaml, compose.override.yaml" in ann.env("import")) == is_live
    assert "nothing would change" in ann.deploy("--dry-run")
    assert ("compose.override.yaml is missing" in ann.clone("bob").deploy("--dry-run", status=is_live)) == is_live


def test_an_outdated_client_cannot_replace_stored_values(shop, tmp_path):
    (tree := tmp_path / "tree").mkdir()
    unpack(V0_6_0, tree)
    shop.env("set", "API_KEY=two")
    before = shop.containers()
    shop.prefix = client_prefix(tree)
    for command in ("deploy", "rollback"):
        assert "this client is too old" in shop.command(command, status=1)
    assert shop.containers() == before
    shop.prefix = []


BUILT = f"""{BASE.replace("image: busybox", "")}
services:
  web:
    <<: *base
    build: {{context: ., args: [FLAVOR], secrets: [npm]}}
    environment: {{STAGE: "${{STAGE}}"}}
  cache: {{<<: *base, image: busybox}}
secrets: {{npm: {{file: npm.txt}}}}
"""
DOCKERFILE = "FROM busybox\nARG FLAVOR\nRUN --mount=type=secret,id=npm cp /run/secrets/npm /npm\nCOPY page /page\n"


def test_a_stack_gets_the_image_of_another_with_its_own_values(ann):
    ann.commit({"compose.yaml": BUILT, "Dockerfile": DOCKERFILE, "page": "tested"})
    ann.write({".env": "STAGE=production\n", ".env.staging": "STAGE=staging\n", "npm.txt": "token"})
    ann.deploy("shop-staging", "--env-file=.env.staging")
    ann.commit({"page": "untested"})
    ann.deploy("shop", "--images-from=shop-staging")
    assert (ann.read("web", "/page"), ann.variables("web")["STAGE"]) == (b"tested", "production")


def test_staging_is_promoted_exactly_and_a_plan_names_the_commits_that_it_takes_away(ann):
    ann.commit({"compose.yaml": BUILT, "Dockerfile": DOCKERFILE, "page": "1"})
    ann.write({".env": "STAGE=production\n", ".env.staging": "STAGE=staging\n", "npm.txt": "token"})
    ann.env("import")
    ann.env("import", "--stack=shop-staging", "--env-file=.env.staging")
    bob = ann.clone("bob")
    second = bob.commit({"page": "2"}, "Show page 2")
    bob.deploy("shop-staging")
    assert bob.read("web", "/npm", "shop-staging") == b"token"
    bob.commit({"page": "3"})
    bob.deploy("shop-staging")
    bob.command("rollback", "shop-staging")
    bob.replace("compose.yaml", "image: busybox}", "image: busybox, user: '1'}")
    bob.deploy("shop-staging", "cache")

    assert f"the images are from the commit {second}" in bob.deploy("shop", "--images-from=shop-staging")
    assert (bob.read("web", "/page"), bob.variables("web")["STAGE"]) == (b"2", "production")
    (revision,) = json.loads(bob.shoald("history", "--json", "shop").stdout)
    assert (revision["Commit"], revision["Origin"]["Subject"]) == (second, "Show page 2")

    assert "no longer be deployed" not in ann.deploy("--dry-run"), "git does not know that commit here"
    ann.git("fetch", "-q", str(bob.directory))
    assert f"commit {second} Show page 2 will no longer be deployed" in ann.deploy("--dry-run")
    assert "no longer be deployed" not in bob.deploy("--dry-run")
    ann.deploy("shop", "cache", "--yes")
    assert f"commit {second} Show page 2 will" in ann.deploy("--dry-run"), "web still has that commit"
    ann.docker("service", "update", "-d", "--label-add=hot=fix", "shop_cache")
    ann.env("set", "STAGE=live")
    assert ": found" in ann.command("rollback")
    assert f"commit {second} Show page 2 will" in ann.deploy("--dry-run"), "also in a state that no deployment has made"

    bob.env("set", "FLAVOR=mint")
    assert "built with another FLAVOR" in bob.deploy("shop", "--images-from=shop-staging", status=1)
    assert "no such stack" in bob.deploy("shop", "--images-from=nope", status=1)


@pytest.mark.parametrize("words", [("deploy", "--atomic"), ("env", "set", "token.bin=hang")])
def test_a_restoration_undoes_an_interrupted_change_of_a_secret_before_it(ann, words):
    check = "    healthcheck: {test: '! grep -q hang /run/secrets/token', interval: 200ms, start_period: 1h}\n"
    ann.commit({"compose.yaml": SHOP.replace("    secrets: [token]\n", f"    secrets: [token]\n{check}")})
    ann.write(PRIVATE)
    ann.deploy()
    ann.env("import")
    command = [SHOAL, "env", "set", "token.bin=hang"]
    with subprocess.Popen(command, cwd=ann.directory, env=ann.environment, stderr=subprocess.PIPE) as client:
        until(lambda: ann.api.ok("GET", "/services/shop_worker").get("UpdateStatus"), what="the update")
        client.send_signal(signal.SIGINT)
        client.communicate(timeout=DEADLINE_S)
    ann.replace("compose.yaml", "    env_file: worker.env\n", "    env_file: worker.env\n    environment: {V: '2'}\n")
    assert "the earlier token.bin is stored again" in ann.command(*words, "--timeout=5", status=1)
    assert (ann.read("worker", "/run/secrets/token"), ann.env("get", "token.bin")) == (b"first", "first")
    ann.deploy()


TALKATIVE = """
services:
  migrate:
    image: busybox
    deploy: {mode: replicated-job}
    command: [sh, -c, 'echo values: $$KEY $$DEPLOY_KEY $$MAIL_KEY $$(cat /run/secrets/token) $$MODE']
    environment: {KEY: "${KEY}", DEPLOY_KEY: "${DEPLOY_KEY}"}
    env_file: [private.env, tracked.env]
    secrets: [token]
secrets:
  token: {file: token.txt}
"""


def test_the_output_of_a_job_has_no_private_value(ann):
    ann.commit({"compose.yaml": TALKATIVE, "tracked.env": "MODE=production\n"})
    ann.write({".env": "KEY=from-dot-env\n", "private.env": "MAIL_KEY=from-env-file\n", "token.txt": "from-secret\n"})
    ann.environment["DEPLOY_KEY"] = "from-the-shell"
    shown = "| values: <hidden> <hidden> <hidden> <hidden> production"
    assert shown in ann.deploy()
    ann.env("import")
    assert shown in ann.deploy("--force-recreate")
    output = ann.env("set", "KEY=from-the-swarm")
    assert "| values: <hidden> " in output
    assert not re.search(r"values: .*from-(the-swarm|env-file|secret)", output)
