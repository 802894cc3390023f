"""Every client command works for an ordinary user on a machine without a daemon, over SSH and with a certificate."""

import shlex
import signal
import subprocess
import tempfile
from pathlib import Path

import pytest

from base.hostsocket import DEFAULT_HOST
from cli.commands import COMMANDS
from cli.main import INTERRUPTED_STATUS
from lab import swarm
from lab.lab import running
from tests.e2e.conftest import RUN
from tests.support.laptop import SHOAL
from tests.support.sshlab import laptop_for

COMPOSE = """\
services:
  web:
    image: busybox
    command: [sh, -c, "echo started; echo $$GREETING >/index.html; exec httpd -f"]
    stop_signal: KILL
    environment: {GREETING: "${GREETING}"}
    volumes: ["data:/data"]
    deploy:
      update_config: {monitor: 100ms}
volumes:
  data:
"""
FILES = {"compose.yaml": COMPOSE, ".env": "GREETING=hello\n", "backup.env": "RESTIC_PASSWORD=secret\n", "site.key": "x"}
REPOSITORY = "--repository /var/lib/no-backups --credentials backup.env"
UNTIL_INTERRUPTED = ("open", "forward")

STEPS = [
    # (command, arguments, exit status, a part of the output). What would take long, or change the only host, gets as
    # far as its plan or the manager's refusal.
    ("version", "", 0, "daemon: "),
    ("completion", "bash", 0, "complete"),
    ("plan", "-c compose.yaml shop", 0, "service shop_web would be made"),
    ("env import", "", 0, "GREETING"),
    ("deploy", "", 0, "shop is deployed"),
    ("env set", "GREETING=bye", 0, "shop is deployed"),
    ("env", "", 0, "GREETING"),
    ("env ls", "", 0, "GREETING"),
    ("env get", "GREETING", 0, "bye"),
    ("env unset", "GREETING --dry-run", 0, "dry run"),
    ("env mv", "other.env app.env", 1, "other.env"),
    ("env export", "exported", 0, "exported"),
    ("history", "", 0, "succeeded"),
    ("rollback", "--dry-run", 0, "environment.GREETING: changed"),
    ("ls", "", 0, "shop"),
    ("ps", "", 0, "shop_web.1"),
    ("status", "--all", 0, "shop_web"),
    ("logs", "", 0, "started"),
    ("timeline", "", 0, "shop_web"),
    ("audit", "", 0, "shop_web"),
    ("exec", "web -- cat /index.html", 0, "bye"),
    ("run", "web -- echo once", 0, "once"),
    ("forward", "web 8080:80", 0, "8080"),
    ("open", "", 0, "#key="),
    ("promote", "web", 1, "it has no canary"),
    ("stats", "", 0, "shop_web"),
    ("stop", "--yes", 0, "stopped shop_web"),
    ("start", "", 0, "started shop_web"),
    ("scale", "web=1 --detach", 0, "submitted"),
    ("restart", "--detach", 0, "submitted"),
    ("node ls", "", 0, "m1"),
    ("node add", "root@{address} --dry-run", 0, "label shoal.ssh"),
    ("node use", "m1", 0, "now uses m1"),
    ("node upgrade", "w9", 1, "w9"),
    ("node reboot", "--dry-run", 1, "SSH address of m1"),
    ("node remove", "w9", 1, "w9"),
    ("volume ls", "", 0, "shop_data"),
    ("volume rm", "shop_data --dry-run", 1, "shop_web"),
    ("volume move", "web w9", 1, "shoal.volumes"),
    ("volume failover", "web --dry-run", 1, "shop_web"),
    ("volume adopt", "web w9 --dry-run", 1, "w9"),
    ("volume backup", "web", 1, "shoal site set"),
    ("volume backups", "web", 1, "shoal site set"),
    ("volume restore", "web --to copy", 1, "shoal site set"),
    ("site", "", 0, "backup"),
    ("site status", "", 0, "backup"),
    ("site set", "--keep daily=7", 1, "repository"),
    ("site off", "--yes", 0, "sends no alert"),
    ("site backup", "", 1, "backup"),
    ("site snapshots", "", 1, "repository"),
    ("site forget", "other --dry-run", 1, "backup"),
    ("site restore", f"{REPOSITORY} --key-file site.key --dry-run", 1, "does not exist on node m1"),
    ("site take-over", "--dry-run", 0, "dry run"),
    ("http", "", 0, "Routes"),
    ("http show", "", 0, "Routes"),
    ("http set", "--access-log on", 0, "Routes"),
    ("http renew", "shop.test", 1, "shop.test"),
    ("http ca", "", 0, "BEGIN CERTIFICATE"),
    ("http logs", "", 0, ""),
    ("access add", "ci-{way} --stack shop --yes -o ci-{way}.dockercontext", 0, "ci-{way}.dockercontext"),
    ("access allow", "ci-{way} port:8080", 0, "port:8080"),
    ("access deny", "ci-{way} port:8080", 0, "ci-{way}"),
    ("access resume", "ci-{way}", 0, "ci-{way}"),
    ("access", "", 0, "ci-{way}"),
    ("access ls", "", 0, "ci-{way}"),
    ("access revoke", "ci-{way}", 0, "ci-{way}"),
    ("alerts add", "pager http://127.0.0.1:9/hook", 0, "pager"),
    ("alerts", "", 0, "pager"),
    ("alerts ls", "", 0, "pager"),
    ("alerts test", "pager", 1, "pager"),
    ("alerts set", "--name production", 0, "production"),
    ("alerts silence", "all --for 1m", 0, "all"),
    ("alerts unsilence", "all", 0, "all"),
    ("alerts rm", "pager", 0, "pager"),
    ("wireguard", "", 0, "off"),
    ("wireguard off", "", 0, "off"),
    ("wireguard on", "--subnet 192.0.2.0/31", 1, "invalid Subnet"),
    ("ca status", "", 0, "root"),
    ("env clear", "--dry-run", 0, "dry run"),
    ("rm", "shop --volumes --yes", 0, "shop_data"),
    ("ca rotate", "", 0, "root"),
]


def list_client_commands():
    """Each with its subcommand or action. One that needs a further word is listed only with it."""
    names = []
    for name, command in COMMANDS.items():
        if command.is_for_this_host:
            continue
        parser = command.parser()
        first = next((action for action in parser._actions if not action.option_strings), None)
        has_actions = first is not None and first.choices is not None and name != "completion"
        if not has_actions or not first.required:
            names.append(name)
        if has_actions:
            names += [f"{name} {choice}" for choice in first.choices]
    return names


def test_every_client_command_has_a_step():
    assert sorted(command for command, *_ in STEPS) == sorted(list_client_commands())


@pytest.fixture(scope="module")
def laptop():
    # pytest's directories are closed to other users, and `shoal open` gives up the capability to read them.
    with running(f"{RUN}-laptop", managers=1) as lab, tempfile.TemporaryDirectory(dir="/tmp") as home:
        swarm.form(lab)
        made = laptop_for(lab, Path(home))
        made.address = lab.host("m1").address
        made.url = f"ssh://root@{made.address}{DEFAULT_HOST.removeprefix('unix://')}"
        made.become_ordinary_user()
        made.run("docker", "context", "create", "ssh", f"--docker=host={made.url}")
        made.shoal("--context=ssh", "access", "add", "ann", f"--address={made.address}", "-oann.dockercontext")
        made.run("docker", "context", "import", "certificate", "ann.dockercontext")
        yield made


def run_step(laptop, directory, words):
    """Returns the exit status and the output. A command that serves is interrupted after its first line."""
    options = {"env": laptop.environment, "stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "text": True}
    command = laptop.command(["env", "-C", str(directory), SHOAL, *words])
    with subprocess.Popen(command, stderr=subprocess.STDOUT, **options) as process:
        shown = ""
        if words[0] in UNTIL_INTERRUPTED:
            while (line := process.stdout.readline()).startswith("target:"):
                pass
            shown = line
            process.send_signal(signal.SIGINT)
        shown += process.stdout.read()
    is_interrupted = words[0] in UNTIL_INTERRUPTED and process.returncode == INTERRUPTED_STATUS
    return 0 if is_interrupted else process.returncode, shown


@pytest.mark.parametrize("way", ["certificate", "ssh"])
def test_the_commands_work_with_the_current_context(laptop, way):
    directory = laptop.directory / way / "shop"
    laptop.run("mkdir", "-p", str(directory))
    for name, text in FILES.items():
        (directory / name).write_text(text)
    laptop.run("docker", "context", "use", way)
    wrong = []
    for command, arguments, status, text in STEPS:
        line = f"{command} {arguments}".format(way=way, address=laptop.address)
        found, shown = run_step(laptop, directory, shlex.split(line))
        print(f"$ shoal {line}\n{shown}")
        if found != status or text.format(way=way) not in shown or "Traceback" in shown:
            wrong.append(f"shoal {line}: {found}\n{shown}")
    assert not wrong, "\n".join(wrong)


def test_hints_keep_the_context_that_the_user_has_named(laptop):
    laptop.run("docker", "context", "use", "default")
    assert "shoal --context ssh status --all lists" in laptop.shoal("--context", "ssh", "promote", "", status=1)
    assert "shoal -H ssh://root@" in laptop.shoal("-H", laptop.url, "promote", "", status=1)
