"""`shoal deploy` and `shoal run` with the real Compose and buildx, on a swarm of one node."""

import os
import pty
import re
import select
import signal
import subprocess
import termios
from collections.abc import Iterator
from pathlib import Path

import pytest

from lab.paths import HTTP_TOOLS
from tests.integration.shoald import Api, running
from tests.integration.sshhost import PORT, SshHost
from tests.support.deploy import SHOAL, Project
from tests.support.waiting import DEADLINE_S, until

pytestmark = pytest.mark.root

SHOP = {
    "compose.yaml": """
x-fast: &fast
  init: true
  deploy: {update_config: {monitor: 300ms}, rollback_config: {monitor: 300ms}, restart_policy: {delay: 100ms}}
services:
  web:
    <<: *fast
    build: web
    ports: ["8080:80"]
    mem_limit: 64m
    environment: {PRICE: "5 $$", PAGE: "{{ title }}"}
    secrets: [key]
    volumes: ["./motd:/etc/motd:ro"]
    depends_on: {migrate: {condition: service_completed_successfully}}
  migrate:
    image: busybox
    command: wget -qO- db/hostname
    depends_on: {db: {condition: service_healthy}}
  db:
    <<: *fast
    image: busybox
    command: httpd -f -h /etc
    healthcheck: {test: "wget -qO- 127.0.0.1/hostname", interval: 100ms}
    volumes: ["data:/data"]
volumes: {data: }
secrets: {key: {file: key}}
""",
    "web/Dockerfile": 'FROM busybox\nCOPY index.html /www/\nCMD ["httpd", "-f", "-h", "/www"]\n',
    "web/index.html": "one\n",
    "key": "first key\n",
    "motd": "hello\n",
}
SLEEPER = """
services:
  app:
    image: busybox
    init: true
    command: sleep 1d
    deploy: {update_config: {monitor: 300ms}, restart_policy: {delay: 100ms}}
"""
SERVER = SLEEPER.replace("sleep 1d", "sh -c 'httpd -p 80; exec sleep 1d'")
"""For routes, whose port must accept connections."""
BUILT = """
x-app: &app
  image: plan-app
  init: true
  command: sleep 1d
  depends_on: {migrate: {condition: service_completed_successfully}}
  deploy: {update_config: {monitor: 300ms}}
services:
  migrate: {image: busybox, command: "sh -c 'until [ -e /done ]; do sleep 0.1; done'"}
  web: {<<: *app, build: .}
  worker: {<<: *app}
"""


@pytest.fixture(scope="module")
def api() -> Iterator[Api]:
    with running("--allow-service-options", before=f"PATH={HTTP_TOOLS}:$PATH; ") as found:
        found.ok("POST", "/swarm/init", {"AdvertiseAddr": "127.0.0.1", "ListenAddr": "127.0.0.1"})
        yield found.at("1.44")


@pytest.fixture
def project(api: Api, tmp_path: Path) -> Iterator[Project]:
    made = Project(api, tmp_path)
    yield made
    for stack in made.docker("stack", "ls", "--format", "{{.Name}}").split():
        made.docker("stack", "rm", stack)
    assert [api.ok("GET", path) for path in ("/services", "/secrets", "/configs")] == [[], [], []]


def names(api: Api, kind: str) -> list[str]:
    return sorted(resource["Spec"]["Name"] for resource in api.ok("GET", f"/{kind}"))


def test_an_app_is_built_deployed_and_updated(api: Api, project: Project) -> None:
    project.write(SHOP)
    output = project.deploy("shop")
    order = [output.index(text) for text in ("shop_db       1/1 running", "1/1 completed", "shop_web      1/1 running")]
    assert order == sorted(order)
    script = 'wget -qO- web; cat /run/secrets/key /etc/motd; echo "$PRICE $PAGE"; cat; echo bad >&2; exit 3'
    done = project.shoald("run", "shop_web", "--", "sh", "-c", script, stdin=b"\xff\x00input")
    assert (done.stdout, done.stderr) == (b"one\nfirst key\nhello\n5 $ {{ title }}\n\xff\x00input", b"bad\n")
    assert done.returncode == 3

    project.write({"web/index.html": "two\n", "key": "second key\n"})
    output = project.deploy("shop")
    assert "update service shop_web: its tasks will be replaced" in output
    assert "shop_migrate  1/1 completed (unchanged)" in output
    assert "second key" not in output
    assert [word for word in project.docker("images", "--format={{.Repository}}").split() if "sho" in word] == [
        "shop-web"
    ]
    assert project.run("shop_web", "--", "sh", "-c", "wget -qO- web; cat /run/secrets/key") == "two\nsecond key\n"
    assert names(api, "services") == ["shop_db", "shop_migrate", "shop_web"]


def test_only_the_planned_build_runs(project: Project) -> None:
    project.write({"compose.yaml": BUILT, "Dockerfile": "FROM busybox\nCOPY version /\n", "version": "main"})
    command = [SHOAL, "deploy", "plan"]
    with subprocess.Popen(command, cwd=project.directory, env=project.environment, stdout=subprocess.DEVNULL) as first:
        try:
            job = until(lambda: project.docker("ps", "-qf", "name=plan_migr") or None, what="the job")
            project.write({"version": "other"})
            project.docker("build", "-qt", "plan-app", str(project.directory))
            project.docker("exec", "-d", job.strip(), "touch", "/done")
            assert first.wait(DEADLINE_S) == 0
        finally:
            first.kill()
    assert [project.run(name, "--", "cat", "/version") for name in ("plan_web", "plan_worker")] == ["main"] * 2

    project.write({"version": "main"})
    project.deploy("plan")
    named = ("images", "--filter=dangling=false", "--format={{.Repository}}:{{.Tag}}={{.ID}}")
    images = set(project.docker(*named).split())
    project.write({"version": "branch"})
    assert project.deploy("--dry-run", "plan").count("image: another build of ") == 2
    assert set(project.docker(*named).split()) == images
    project.docker("service", "update", "-d", "--env-add=A=1", "plan_web")
    assert project.run("plan_web", "--", "cat", "/version") == "main"


@pytest.mark.parametrize("earlier_command", [False, True])
def test_anonymous_volumes_survive_an_update(project: Project, earlier_command: bool) -> None:
    def in_task(script: str) -> str:
        return project.docker("exec", project.docker("ps", "-qf", f"name={stack}_app").strip(), "sh", "-c", script)

    stack = f"anonymous{earlier_command:d}"
    text = SLEEPER.replace("busybox", "with-volume") + "    volumes: [/data]\n    environment: {A: one}\n"
    project.write({"compose.yaml": text, "Dockerfile": "FROM busybox\nVOLUME /db\n"})
    project.docker("build", "-qt", "with-volume", str(project.directory))
    if earlier_command:
        project.docker("stack", "deploy", "--detach=false", "-c", str(project.directory / "compose.yaml"), stack)
    else:
        project.deploy(stack)
    in_task("echo 1 >/data/a; echo 2 >/db/b")
    project.replace("compose.yaml", "one", "two")
    project.deploy(stack)
    assert in_task("echo $A; cat /data/a /db/b; true").split() == ["two", "1", "2"]
    assert "nothing would change" in project.deploy("--dry-run", stack)
    project.docker("stack", "rm", stack)
    until(lambda: not project.docker("ps", "-qaf", f"name={stack}_app"), what="no task is left")
    project.deploy(stack)
    assert in_task("cat /data/a /db/b; true").split() == ["1", "2"]


def test_the_data_of_a_running_compose_project_is_not_left_behind_or_shared(project: Project) -> None:
    text = SLEEPER + "    volumes: [/old, 'named:/named']\nvolumes: {named: }\n"
    project.write({"compose.yaml": text})
    labels = ("-l", "com.docker.compose.project=left", "-l", "com.docker.compose.service=app")
    mounts = ("-v", "/old", "-v", "left_named:/named")
    project.docker("run", "-d", "--name", "left-app-1", *labels, *mounts, "busybox", "sleep", "1d")
    (volume,) = re.findall(
        r"[0-9a-f]{64}", project.docker("inspect", "-f", "{{range .Mounts}}{{.Name}} {{end}}", "left-app-1")
    )
    refused = project.deploy("left", status=1)
    assert f"left-app-1 has /old in the anonymous volume {volume}" in refused
    assert "still writes to volume left_named" in refused
    project.docker("exec", "left-app-1", "sh", "-c", "echo kept >/old/a")
    project.docker("rm", "-f", "left-app-1")
    project.replace("compose.yaml", "[/old,", "['old:/old',")
    project.replace("compose.yaml", "{named: }", "{named: , old: {external: true, name: typo}}")
    assert "no node has the external volume typo" in project.deploy("left", status=1)
    project.replace("compose.yaml", "typo", f"'{volume}'")
    project.deploy("left")
    assert project.docker("exec", project.docker("ps", "-qf", "name=left_app").strip(), "cat", "/old/a") == "kept\n"


def test_a_build_gets_the_settings_of_all_files(project: Project) -> None:
    build = (
        "{context: ., args: {A: '5 $$ ${B}'}, secrets: [token], tags: [also], platforms: [linux/amd64, linux/arm64]}"
    )
    override = f"services: {{app: {{profiles: [p], build: {build}}}}}\nsecrets: {{token: {{environment: TOKEN}}}}\n"
    steps = 'ARG A\nRUN --mount=type=secret,id=token echo "$A" | cat - /run/secrets/token >/made\n'
    files = {"compose.yaml": SLEEPER.replace("busybox", "made"), "compose.override.yaml": override}
    project.write(files | {".env": "B=b\nTOKEN=t\n", "Dockerfile": f"FROM --platform=$BUILDPLATFORM busybox\n{steps}"})
    project.deploy("--dry-run", "--profile=p", "all")
    assert not {"made", "also"} & set(project.docker("images", "--format={{.Repository}}").split())
    project.deploy("--profile=p", "all")
    assert {"made", "also"} <= set(project.docker("images", "--format={{.Repository}}").split())
    assert project.run("all_app", "--", "cat", "/made") == "5 $ b\nt"
    assert "nothing would change" in project.deploy("--dry-run", "--profile=p", "all")
    assert "image: another build of " in project.deploy("--dry-run", "--no-cache", "all", "app")


def test_kept_context_files_belong_to_one_service_of_one_stack(project: Project) -> None:
    service = "{build: %s/web, image: '${COMPOSE_PROJECT_NAME}-%s', command: sleep 1000, init: true, deploy: *fast}"
    head = "x-fast: &fast {update_config: {monitor: 300ms}}\nservices:\n"
    project.write({"compose.yaml": head + "".join(f"  {name}: {service % (name, name)}\n" for name in "ab")})

    def check_out(text: str) -> None:
        for name in "ab":
            project.write({f"{name}/web/Dockerfile": "FROM busybox\nCOPY page /\n", f"{name}/web/page": text + name})
            os.utime(project.directory / name / "web/page", ns=(1_700_000_000_123_456_789,) * 2)

    def pages(stack: str) -> list[str]:
        return [project.docker("run", "--rm", f"{stack}-{name}", "cat", "/page") for name in "ab"]

    check_out("shop")
    project.deploy("--dry-run", "shop")
    check_out("blog")
    project.deploy("blog")
    assert pages("blog") == ["bloga", "blogb"]
    # Sizes and times are the same, so the old text shows that the deployment uses the files of its dry run.
    project.deploy("shop")
    assert pages("shop") == ["shopa", "shopb"]


def test_an_unchanged_project_changes_nothing_and_old_secrets_are_removed(api: Api, project: Project) -> None:
    project.write(SHOP)
    project.deploy("same")
    before = [(service["ID"], service["Spec"], service.get("JobStatus")) for service in api.ok("GET", "/services")]
    assert "nothing would change" in project.deploy("--dry-run", "same")
    assert project.deploy("same").count("(unchanged)") == 3
    assert [
        (service["ID"], service["Spec"], service.get("JobStatus")) for service in api.ok("GET", "/services")
    ] == before
    project.docker("service", "scale", "-d", "same_web=2")
    for key in ("second", "third"):
        project.write({"key": key})
        assert "same_web      2/2 running" in project.deploy("same")
    assert len(names(api, "secrets")) == 3, "those of all revisions"
    project.docker("service", "rollback", "same_web")
    assert project.run("same_web", "--", "cat", "/run/secrets/key") == "second"
    project.command("history", "--clear", "--yes", "same")
    assert len(names(api, "secrets")) == 1


def test_a_failed_update_is_explained_and_rolled_back(project: Project) -> None:
    project.write(SHOP)
    project.deploy("bad")
    project.write({"web/Dockerfile": "FROM busybox\nCMD echo cannot parse the config; exit 9\n"})
    # On a busy machine the exit can come after a short monitor period, and then the swarm does not roll back.
    patient = "    deploy: {update_config: {monitor: 60s}, rollback_config: {monitor: 300ms}}\n    build: web\n"
    project.write({"compose.yaml": SHOP["compose.yaml"].replace("    build: web\n", patient)})
    output = project.deploy("bad", status=1)
    assert "bad_web: failed, rolled back" in output
    assert "non-zero exit (9)" in output
    assert "  | cannot parse the config" in output
    assert project.run("bad_db", "--", "wget", "-qO-", "web") == "one\n"
    assert project.run("bad_web", "--", "cat", "/www/index.html") == "one\n", "the service's build, not the newest"


def test_a_failed_migration_stops_the_deployment_and_is_tried_again(api: Api, project: Project) -> None:
    project.write(SHOP)
    project.deploy("mig")
    project.replace("compose.yaml", "wget -qO- db/hostname", "wget -qO- db/ready")
    project.write({"web/index.html": "two\n"})
    output = project.deploy("mig", status=1)
    assert "404 Not Found" in output
    assert "not deployed: mig_web" in output
    assert project.run("mig_db", "--", "wget", "-qO-", "web") == "one\n"
    api.exec(project.docker("ps", "-qf", "name=mig_db.1").strip(), "touch", "/etc/ready")
    project.deploy("mig")
    assert project.run("mig_db", "--", "wget", "-qO-", "web") == "two\n"


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("command: sh -c 'echo no database; exit 1'", "| no database"),
        ("command: 'true'\n    restart: always", 'set restart: "no"'),
        ("command: /missing", "/missing"),
        ("command: sleep 1d\n    healthcheck: {test: echo sick; false, interval: 100ms}", "exit 1: sick"),
        ("command: sleep 1d\n    mem_reservation: 9999g", "insufficient resources"),
    ],
)
def test_a_new_service_that_fails_says_why(project: Project, line: str, expected: str) -> None:
    project.write({"compose.yaml": SLEEPER.replace("command: sleep 1d", line)})
    assert expected in project.deploy("new", status=1)
    project.write({"compose.yaml": SLEEPER})
    project.deploy("new")


def test_a_health_check_by_name_does_not_reach_the_old_task(project: Project) -> None:
    check = "    ports: ['82:80']\n    healthcheck: {test: wget -qO- app/hostname, interval: 100ms, retries: 10}\n"
    project.write({"compose.yaml": SLEEPER.replace("sleep 1d", "httpd -f -h /etc") + check})
    project.deploy("self")
    # Its checks count only once it listens, here on another port.
    project.write({"compose.yaml": SLEEPER.replace("sleep 1d", "httpd -f -p 81").replace("300ms", "1ms") + check})
    assert "Connection refused" in project.deploy("self", status=1)


def test_a_refused_file_changes_nothing(api: Api, project: Project) -> None:
    project.write({"compose.yaml": SLEEPER + "    cpuset: '0'\n"})
    assert "services.app.cpuset" in project.deploy("no", status=1)
    assert "cpuset: a swarm has no such setting (ignored)" in project.deploy("--ignore-unsupported", "--dry-run", "no")
    project.write({"compose.yaml": SLEEPER + "    ports: ['81:80']\n  b: {image: busybox, ports: ['81:80']}\n"})
    assert "already in use" in project.deploy("no", status=1)
    project.write({"compose.yaml": SLEEPER + "    build: .\n", "Dockerfile": "FROM busybox\nRUN false\n"})
    assert "the build failed" in project.deploy("no", status=1)
    project.write({"compose.yaml": "services: [\n"})
    assert "cannot read the Compose file" in project.deploy("no", status=1)
    assert "invalid stack name" in project.deploy("../No", status=1)
    assert "cannot reach the daemon" in project.deploy("-H", f"unix://{project.directory}/absent", "no", status=1)
    assert api.ok("GET", "/services") == []
    assert "no_default" not in project.docker("network", "ls")


def test_options_of_one_host_and_pruning(api: Api, project: Project) -> None:
    options = "    devices: ['/dev/full:/dev/xfull']\n    shm_size: 128m\n    volumes: ['./site:/site', '../up:/up']\n"
    once = "  once: {image: busybox, command: 'true', restart: 'no'}\n"
    project.write({"compose.yaml": SLEEPER + options + once, "site/page": "text\n", "../up/page": "above\n"})
    assert "run host_app on " in project.deploy("host")
    shown = project.run("host_app", "--", "sh", "-c", "cat /site/page /up/page; ls /dev/xfull; df -m /dev/shm")
    assert shown.startswith("text\nabove\n/dev/xfull\n")
    assert " 128 " in shown
    project.replace("compose.yaml", "'true'", "echo again")
    assert "host_once  1/1 completed\n" in project.deploy("host")
    project.write({"compose.yaml": SLEEPER})
    assert "--prune removes it" in project.deploy("--detach", "host", "--allow-empty-volumes")
    assert "remove service host_once" in project.deploy("--prune", "host")
    assert names(api, "services") == ["host_app"]


def test_run_with_a_terminal_large_streams_signals_and_errors(api: Api, project: Project) -> None:
    project.write({"compose.yaml": SLEEPER})
    project.deploy("one")
    data = os.urandom(5_000_000)
    assert project.shoald("run", "one_app", "--", "cat", stdin=data).stdout == data
    assert project.shoald("run", "one_app", "--", "true", stdin=data).returncode == 0
    shown = project.run("-e", "A=b", "-u", "7", "-w", "/etc", "one_app", "--", "sh", "-c", "echo $A $(id -u) $PWD")
    assert shown == "b 7 /etc\n"
    assert project.shoald("run", "one_app", "--", "/missing").returncode == 127
    absent = project.shoald("run", "absent", "--", "true")
    assert (absent.returncode, absent.stderr) == (125, b"shoal: service absent not found\n")

    command = [SHOAL, "run", "one_app", "--", "sh", "-c", "echo up; sleep 1d"]
    with subprocess.Popen(command, env=project.environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        assert process.stdout is not None
        assert process.stdout.readline() == b"up\n"
        process.terminate()
        assert process.wait(DEADLINE_S) == 128 + signal.SIGTERM

    ours, theirs = pty.openpty()
    termios.tcsetwinsize(ours, (31, 97))
    before = termios.tcgetattr(ours)
    command = [SHOAL, "run", "one_app", "--", "sh"]
    with subprocess.Popen(command, env=project.environment, stdin=theirs, stdout=theirs) as shell:
        os.write(ours, b'until [ "$(stty size)" = "31 97" ]; do :; done; echo $((6 * 7))!; exit 5\n')
        seen = b""
        while b"42!" not in seen:
            assert select.select([ours], [], [], 30)[0], seen
            seen += os.read(ours, 1000)
        assert shell.wait(DEADLINE_S) == 5
    assert termios.tcgetattr(ours) == before
    os.close(ours)
    os.close(theirs)
    assert names(api, "services") == ["one_app"]
    until(lambda: len(api.ok("GET", "/containers/json")) == 1 or None, what="only the service's task")


def test_deploy_over_ssh(api: Api, project: Project, tmp_path: Path) -> None:
    (tmp_path / "ssh").mkdir()
    host = SshHost(api, tmp_path / "ssh")
    project.write(SHOP)
    project.prefix = ["nsenter", "-t", str(api.pid), "--net", "unshare", "--user"]  # the client is not root
    local = dict(project.environment)
    project.environment = local | {
        "PATH": f"{tmp_path}/ssh/bin:{local['PATH']}",
        "DOCKER_HOST": f"ssh://root@localhost:{PORT}",
    }
    with host.serving():
        project.deploy("far")
        done = project.shoald("run", "far_web", "--", "sh", "-c", "cat - /etc/motd; exit 4", stdin=b"in ")
        assert (done.returncode, done.stdout) == (4, b"in hello\n"), done
        project.replace("compose.yaml", '"./motd:/etc/motd:ro"', '"./web:/a", "../up:/b", "~/home:/c", "/etc:/d"')
        assert project.deploy("far", status=1).count("is on this machine, not on the swarm's nodes") == 3
    assert "Connection refused" in project.deploy("far", status=1)
