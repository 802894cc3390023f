"""script/trial without hosts: its reading of the guide, its visitor, and its report."""

import threading
from functools import partial
from http.server import HTTPServer, SimpleHTTPRequestHandler

import pytest

from api.errors import Conflict, Upstream
from lab.guide import FIRST_GUIDE, adapt_commands
from lab.trial.hosts import RECORD, System, require_unused
from lab.trial.removal import _REMOVE_PACKAGES, list_other_objects, plan_ufw_commands
from lab.trial.report import Report
from lab.trial.runner import Step, run_steps
from lab.trial.shell import Shell
from lab.trial.steps import STAND_INS, Trial
from lab.trial.visitor import Visit

SYSTEMS = [
    System(f"root@{address}", address, address, "debian 13", names=[address, f"root@{address}", "a"])
    for address in ("192.0.2.1", "192.0.2.11", "2001:db8::3")
]


def run(*steps):
    report = Report("client", SYSTEMS, [step.title for step in steps])
    run_steps(steps, report)
    return report


def test_the_guide_has_each_step_and_no_command_reaches_its_examples(tmp_path):
    titles = [step.title for step in Trial(Shell(tmp_path), SYSTEMS, None, 1).steps()]
    assert "reboot host3" in titles
    commands = "".join(block for block in adapt_commands(FIRST_GUIDE, STAND_INS) if "shoal alerts" not in block)
    assert [text for text in ("example.com", "https://", "~", "YOUR-") if text in commands] == []


def test_commands_do_not_reach_the_swarm_of_the_user(tmp_path, monkeypatch):
    for name in ("DOCKER_HOST", "DOCKER_CONTEXT", "DOCKER_CONFIG", "COMPOSE_FILE"):
        monkeypatch.setenv(name, "production")
    printed = Shell(tmp_path).run("echo $DOCKER_HOST $DOCKER_CONTEXT $COMPOSE_FILE $DOCKER_CONFIG")
    assert printed == f"{tmp_path}/docker\n"


def test_used_and_repeated_hosts_are_refused():
    require_unused(SYSTEMS)
    again = System("root@alias", "", SYSTEMS[0].identity, "", uses=["containers"])
    with pytest.raises(Conflict, match=r"root@alias has containers\n.* and root@alias are the same host"):
        require_unused([*SYSTEMS[:2], again])


def test_a_failed_command_ends_the_trial_and_its_report_has_no_secret(tmp_path):
    shell = Shell(tmp_path)
    (tmp_path / "backup.env").write_text(f"RESTIC_PASSWORD={'5e' * 20}\n")
    script = """
    cut -d= -f2 "$TRIAL/backup.env"
    echo SWMTKN-1-abc http://me:word@mirror/ root@192.0.2.1 is a peer of 192.0.2.11:2377 and '[2001:db8::3]'
    false
    echo too far
    """
    report = run(Step("join", partial(shell.run, script)), Step("later", pytest.fail))
    text = report.render(Trial(shell, SYSTEMS, None, 1).list_private_texts())
    assert "The trial failed: 0 of 2" in text
    assert "| later | not run |" in text
    assert text.splitlines()[-3:] == [
        "    [hidden]",
        "    [hidden] http://[hidden]@mirror/ host1 is a peer of host2:2377 and [host3]",
        "    exit status 1, expected 0",
    ]


def test_a_command_that_has_to_fail_must_not_succeed(tmp_path):
    with pytest.raises(Upstream, match="exit status 0, expected 1"):
        Shell(tmp_path).run("true", status=1)


def test_an_interrupted_last_step_has_not_passed():
    def interrupt():
        raise KeyboardInterrupt

    report = Report("client", SYSTEMS, ["reboot"])
    with pytest.raises(KeyboardInterrupt):
        run_steps([Step("reboot", interrupt)], report)
    assert not report.has_passed
    text = report.render([])
    assert "The trial was interrupted" in text
    assert "| reboot | interrupted |" in text
    assert "leaves out the host that reboots" in text


def test_a_failed_request_fails_the_trial_although_all_commands_succeed(tmp_path):
    page = tmp_path / "index.html"
    page.write_text("version 1\n")
    with HTTPServer(("127.0.0.1", 0), partial(SimpleHTTPRequestHandler, directory=tmp_path)) as server:
        threading.Thread(target=server.serve_forever, args=[0.01], daemon=True).start()
        visit = Visit(["127.0.0.1"], server.server_port, ["version 1"])
        harmless = run(Step("look", page.read_text, visit))
        broken = run(Step("break", partial(page.write_text, "oops"), visit), Step("go on", page.read_text))
        server.shutdown()
    assert harmless.has_passed
    assert "The trial failed: 1 of 2 steps passed" in broken.verdict
    assert "wrong page: 'oops'" in broken.render([])


def test_the_removal_finds_the_data_of_the_user():
    containers = [{"Names": ["/shoal-trial_web.1.x"]}, {"Names": ["/shop_db.1.x"]}]
    volumes = [{"Name": "shoal-trial_data.old-1"}, {"Name": "shop_data"}]
    assert list_other_objects(containers, volumes) == ["the container shop_db.1.x", "the volume shop_data"]


def test_the_removal_keeps_the_ufw_rules_of_the_user():
    before = "Added user rules:\nufw allow 22/tcp\nufw limit 443/tcp comment 'ann's $site'\n"
    now = "ufw allow 22/tcp\nufw allow 443/tcp comment 'shoal'\nufw allow 25\nufw allow 80/tcp comment 'shoal'\n"
    assert plan_ufw_commands(before, now) == [
        "ufw delete allow 443/tcp",
        """ufw limit 443/tcp comment 'ann'"'"'s $site'""",
        "ufw delete allow 80/tcp",
    ]


@pytest.mark.parametrize("has_volumes", [False, True])
def test_the_removal_does_not_purge_a_docker_with_data(tmp_path, has_volumes):
    shell = Shell(tmp_path)
    programs = {
        "dpkg-query": "[ -e purged ] || echo installed docker.io",
        "apt-mark": "echo $1 >mark",
        "apt-get": "! grep -q auto mark || echo Remv docker.io",
        "dpkg": "touch purged",
        "systemctl": "touch unmasked",
    }
    for name, script in programs.items():
        (tmp_path / "bin" / name).write_text(f"#!/bin/sh\n{script}\n")
        (tmp_path / "bin" / name).chmod(0o755)
    (tmp_path / "packages").touch()
    (tmp_path / ("data/volumes" if has_volumes else "data")).mkdir(parents=True)
    left = shell.run(_REMOVE_PACKAGES.replace(RECORD, '"$TRIAL"').replace("/var/lib/docker", "data"))
    assert left.split() == (["docker.io"] if has_volumes else [])
    assert (tmp_path / "unmasked").exists() != has_volumes
