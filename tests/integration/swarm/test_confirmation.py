"""Without a terminal, a step that takes something away is refused, unless `--yes` or a later commit confirms it."""

import json
import subprocess

import pytest

from tests.integration.shoald import running
from tests.support.deploy import Project

pytestmark = pytest.mark.root

ROUTE = {"shoal.http.host": "shop.test", "shoal.http.port": "80", "shoal.http.tls": "internal"}
ALLOW = "shoal.http.allow"
PROTECTED = ROUTE | {ALLOW: "10.0.0.0/8"}
CI = ("shop", "--atomic", "--prune")


@pytest.fixture(scope="module")
def api():
    with running() as found:
        found.ok("POST", "/swarm/init", {"AdvertiseAddr": "127.0.0.1", "ListenAddr": "127.0.0.1"})
        yield found.at("1.44")


class Repository(Project):
    def __init__(self, api, directory):
        super().__init__(api, directory)
        self.directory.mkdir()
        self.minutes = 0
        self.git("init", "-q")

    def git(self, *words):
        date = f"2027-01-01T10:{self.minutes:02}:00Z"
        environment = self.environment | {"GIT_COMMITTER_DATE": date, "GIT_AUTHOR_DATE": date}
        command = ["git", "-c", "user.name=test", "-c", "user.email=test@localhost", *words]
        subprocess.run(command, cwd=self.directory, env=environment, check=True, capture_output=True)

    def edit(self, labels, name="compose.yaml"):
        web = {"image": "busybox", "deploy": {"replicas": 0, "labels": labels}}
        self.write({name: json.dumps({"services": {"web": web}})})

    def commit(self, labels, name="compose.yaml"):
        self.edit(labels, name)
        self.minutes += 1
        self.git("add", "-A")
        self.git("commit", "-qm", f"Change {self.minutes}")

    def check_out(self, *options):
        """As a CI job does."""
        job = self.directory.with_name("job")
        self.git("clone", "-q", *options, f"file://{self.directory}", str(job))
        self.directory = job


@pytest.fixture
def shop(api, tmp_path):
    """Its second commit, which is live, has added an access rule."""
    shop = Repository(api, tmp_path)
    shop.commit(ROUTE)
    shop.commit(PROTECTED)
    shop.deploy(*CI)
    yield shop
    shop.command("rm", "shop", "--volumes", "--yes")


def is_protected(api):
    return ALLOW in api.ok("GET", "/services/shop_web")["Spec"]["Labels"]


def check_refusal(api, shop, *options):
    revisions = shop.command("history", "shop")
    refusal = shop.deploy(*CI, *options, status=1)
    assert "takes away the allow access rule of shop.test" in refusal
    assert "pass --yes" in refusal
    assert (is_protected(api), shop.command("history", "shop")) == (True, revisions)
    return refusal


@pytest.mark.parametrize("options", [(), ("--depth=1",)], ids=["whole", "shallow"])
def test_the_job_of_a_later_commit_needs_no_flag(api, shop, options):
    shop.commit(ROUTE)
    shop.check_out(*options)
    assert "has removed the allow access rule" in shop.deploy(*CI)
    assert not is_protected(api)


@pytest.mark.parametrize(("options", "reason"), [((), "takes away 1 commit"), (("--depth=1",), "a newer commit")])
def test_an_old_job_that_is_repeated_is_refused(api, shop, options, reason):
    shop.git("branch", "old", "HEAD~")
    shop.check_out("--branch=old", *options)
    assert reason in check_refusal(api, shop)
    shop.deploy(*CI, "--yes")
    assert not is_protected(api)


def test_an_uncommitted_removal_another_file_and_another_project_are_refused(api, shop):
    shop.edit(ROUTE)
    check_refusal(api, shop)
    shop.git("checkout", ".")
    shop.commit(ROUTE, "staging/compose.yaml")
    check_refusal(api, shop, "-f", "staging/compose.yaml")
    shop.git("checkout", "-q", "--orphan", "other")
    shop.commit(ROUTE)
    check_refusal(api, shop)


def test_a_commit_does_not_remove_what_it_has_never_had(api, shop):
    shop.commit(ROUTE)
    shop.deploy(*CI)
    shop.docker("service", "update", "-d", f"--label-add={ALLOW}=10.0.0.0/8", "shop_web")
    shop.commit(ROUTE | {"team": "a"})
    check_refusal(api, shop)
    shop.edit(PROTECTED | {"team": "b"})
    shop.deploy(*CI)
    shop.commit(ROUTE | {"team": "c"})
    check_refusal(api, shop)


@pytest.mark.parametrize("line", ["rm shop", "rm shop --volumes", "history --clear shop", "rollback shop 1"])
def test_a_destructive_command_is_refused(api, shop, line):
    shop.command("history", "--clear", "shop", "--yes")
    shop.edit(ROUTE)
    shop.deploy("shop", "--yes")
    first = json.loads(shop.shoald("history", "--json", "shop").stdout)[-1]["Number"]
    shop.edit(PROTECTED)
    shop.deploy("shop")
    before = shop.command("history", "shop")
    assert "pass --yes" in shop.command(*line.replace(" 1", f" {first}").split(), status=1)
    assert (is_protected(api), shop.command("history", "shop")) == (True, before)
