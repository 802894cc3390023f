"""Two developers and a CI job with their own git clones of examples/shop, and the commands of the manual. A third
developer has only a certificate for the stack, with the grant exec."""

import json
import re
import shlex
import sys

import pytest

from lab.paths import ROOT, VENV_BIN
from tests.site.owner import COMMAND_DEADLINE_S, prepare_example, read_commands
from tests.support.https import Pebble, get, wait_served
from tests.support.laptop import Laptop
from tests.support.waiting import until

pytestmark = [pytest.mark.root, pytest.mark.e2e, pytest.mark.timeout(3000)]
HOST, STAGING = "shop.example.com", "staging.example.com"
README, SECRETS, STAGING_GUIDE = "examples/shop/README.md", "docs/guides/secrets.md", "docs/guides/staging.md"
DAILY, PAUSE = "docs/guides/command-line.md", "Pause a stack"
ASK_POSTGRES = (  # whether it speaks TLS, which it answers with one letter
    "import socket; s = socket.create_connection(('127.0.0.1', 5432)); "
    "s.sendall(bytes.fromhex('0000000804d2162f')); assert s.recv(1) in (b'N', b'S')"
)
GIT = "git -c user.name=Test -c user.email=test@example.com"


class Member:
    """Has a laptop, a fresh clone in `shop`, and a certificate."""

    def __init__(self, owner, name, *flags):
        self.laptop = Laptop(owner.home.parent / name, owner.lab.host("registry").init.pid)
        (self.laptop.directory / "bin/shoal").symlink_to(VENV_BIN / "shoal")
        self.context = self.laptop.directory / "context"
        address = owner.lab.host("m1").address
        owner.run(f"shoal access add {name} --address {address} -o {self.context} {' '.join(flags)}")
        self.laptop.run("git", "clone", "-q", str(owner.project), "shop")

    def log_in(self):
        self.run(f"docker context import prod {self.context}; docker context use prod")
        return self

    def run(self, script, status=0):
        output = self.laptop.run("bash", "-ec", f"cd shop\n{script}", status=status, timeout_s=COMMAND_DEADLINE_S)
        print(f"{self.laptop.directory.name}$ {script}\n{output}")
        return output


def follow(person, page, heading):
    return "".join(person.run(commands) for commands in read_commands(page, heading))


def run_ci_job(job):
    """The workflow of the guide, without the installation of the client."""
    script = re.search(r"run: \|\n(.*?)```", (ROOT / "docs/guides/ci.md").read_text(), re.DOTALL)[1]
    commands = [line for line in script.splitlines() if "uv tool install" not in line]
    return job.run("\n".join([f"SHOAL_CONTEXT=$(base64 <{job.context})", *commands]))


def do_daily_work(member):
    """All commands of the guide. Those that run until Ctrl-C get it once they have shown that they work."""
    interrupted = {
        "shoal logs -f": "grep -q 'shop_web.*|' out",
        "shoal forward": f"grep -q forwarding out && {sys.executable} -c {shlex.quote(ASK_POSTGRES)}",
    }
    output = ""
    for heading in re.findall(r"^## (.*)", (ROOT / DAILY).read_text(), re.MULTILINE):
        if heading == PAUSE:  # needs the staging stack
            continue
        for line in "".join(read_commands(DAILY, heading)).splitlines():
            command = line.partition("#")[0].strip()
            works = next((check for start, check in interrupted.items() if command.startswith(start)), "")
            if works:
                command = f"{command} >out &\ntrap 'kill $!' EXIT; until {works}; do kill -0 $!; sleep 1; done"
            elif command == "shoal exec web":
                command = f"echo 'echo $((6 * 7)) in the console' | {command}"
            output += member.run(command)
    return output


def production(owner):
    """The containers that serve, and what they have in their files and variables."""
    tasks = owner.run("docker stack ps shop -q --filter desired-state=running").split()
    states = json.loads(owner.run(f"docker inspect {' '.join(tasks)}"))
    running = sorted(
        task["ID"] for task in states if task["Status"]["State"] == "running" and "JobIteration" not in task
    )
    return running, owner.run("shoal exec -T shop_web -- cat /run/secrets/db_password 2>/dev/null")


@pytest.fixture
def owner(tmp_path):
    with prepare_example("shop", tmp_path) as owner:
        yield owner


@pytest.fixture
def roots(owner, tmp_path):
    pebble = Pebble(owner.lab, tmp_path)
    for host in (HOST, STAGING):
        pebble.resolve(host, "m2")
    try:
        roots = pebble.start()
        owner.run(f"shoal http set {' '.join(pebble.settings)} --accept-terms")
        yield roots
    finally:
        pebble.stop()


def test_a_team_deploys_from_fresh_clones_and_changes_no_value_by_accident(owner, roots):
    lab = owner.lab
    owner.run(f"git init -q; git add .; {GIT} commit -qm 'Open the shop'")
    follow(owner, README, "Deploy")
    assert "Coffee" in wait_served(lab, "m2", HOST, roots).body
    first = production(owner)

    bob = Member(owner, "bob").log_in()
    assert "Open the shop" in bob.run("shoal deploy")
    assert production(owner) == first

    bob.run("shoal env export .")  # this copy is about to be outdated
    assert "no service uses MAIL_FROM yet" in follow(bob, SECRETS, "Change a value")
    rotated = production(owner)
    assert rotated[1] != first[1]
    assert "Coffee" in wait_served(lab, "m2", HOST, roots).body

    assert "are ignored: db_password.txt" in bob.run("shoal deploy")
    override = "services: {db: {ports: ['5432:5432']}, web: {environment: {DEBUG: '1'}}}"
    bob.run(f'echo SHOP_HOST=localhost >.env; echo "{override}" >compose.override.yaml; shoal deploy')
    assert "--env-file would replace" in bob.run("shoal deploy --env-file .env", status=1)
    assert "contradicts" in bob.run("SHOP_HOST=other.example.com shoal deploy", status=1)
    assert production(owner) == rotated

    switch_on, deploy, switch_off = read_commands(README, "Close it for maintenance")[0].splitlines()
    owner.run(switch_on)
    owner.run(deploy)
    assert get(lab, "m2", HOST, roots).status == 503
    owner.run(switch_off)
    assert "Coffee" in wait_served(lab, "m2", HOST, roots).body
    assert production(owner) == rotated

    job = Member(owner, "ci", "--stack 'shop*' --yes")
    assert "shop is deployed" in run_ci_job(job)
    assert production(owner)[1] == rotated[1]

    carol = Member(owner, "carol", "--stack shop --allow exec --yes").log_in()
    output = do_daily_work(carol)
    for expected in ("42 in the console", f"GET {HOST}/", "began a deployment"):
        assert expected in output
    assert "corrupts a database" not in output
    detached = re.search(r"shoal ps shop_web-run-\w+", output)[0]
    until(lambda: "complete" in carol.run(detached), what="the end of the detached command")
    assert "static/" in carol.run("cmp manage-live.py app/manage.py; tar -tf static.tar")
    assert "no grant allows" in carol.run("shoal access ls", status=1)
    assert "task.forward" in owner.run("shoal audit --user carol")

    owner.run("""shoal exec -T shop_db -- psql -U postgres -c "INSERT INTO products (name) VALUES ('Mate')" """)
    bob.run("rm compose.override.yaml")
    for heading in ("Set it up", "Promote a version", "Copy production's database", "Run commands on staging"):
        follow(bob, STAGING_GUIDE, heading)
    until(lambda: "Mate" in wait_served(lab, "m2", STAGING, roots).body, what="production's rows on staging")
    assert bob.run("shoal exec -T shop-staging_web -- cat /run/secrets/db_password 2>/dev/null") != rotated[1]
    template = "--format '{{index .Spec.TaskTemplate.ContainerSpec.Labels \"com.docker.compose.image\"}}'"
    assert len(set(owner.run(f"docker service inspect {template} shop_web shop-staging_web").split())) == 1

    stop, start = (line.partition("#")[0] for line in read_commands(DAILY, PAUSE)[0].splitlines())
    bob.run(f"{stop} --yes")
    until(lambda: get(lab, "m2", STAGING, roots).status == 503, what="the stopped route")
    assert get(lab, "m2", HOST, roots).status == 200
    bob.run(start)
    assert "Mate" in wait_served(lab, "m2", STAGING, roots).body

    owner.run("shoal rm shop-staging --volumes --yes")
    owner.run("shoal volume backup shop_db; shoal volume backup shop_uploads; shoal site backup")
    owner.restore_on_new_hosts()
    assert "Mate" in wait_served(lab, "m2", HOST, roots).body
    assert owner.run("shoal env get --stack shop db_password.txt") == rotated[1]
    assert owner.run("shoal env get --stack shop db_password.txt --previous") == first[1]
