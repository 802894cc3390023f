"""What other commands do to a stack of `shoal deploy`, with the docker CLI of today and that of Debian 12."""

import base64

import pytest

from lab.paths import TOOLS
from tests.integration.cli import Cli
from tests.integration.plugins.test_plugins_api import registry
from tests.integration.shoald import Api
from tests.integration.swarm.test_deploy import SERVER, SLEEPER, api, project
from tests.support.deploy import Project
from tests.support.users import BCRYPT, SHA512
from tests.support.waiting import until

__all__ = ["api", "project", "registry"]
pytestmark = pytest.mark.root

RICH = """
services:
  app:
    build: .
    init: true
    command: sleep 1d
    oom_score_adj: 5
    environment: {B: "1", A: "2"}
    security_opt: ["no-new-privileges:true"]
    ulimits: {nproc: 500, nofile: 1000}
    tmpfs: ["/z:exec", "/a"]
    volumes: ["zz:/data", "aa:/other", "/etc/hostname:/host:ro"]
    secrets: [key]
    healthcheck: {test: "true", interval: 100ms, start_period: 1s, start_interval: 100ms}
    deploy: {update_config: {monitor: 300ms}, rollback_config: {monitor: 300ms}}
volumes: {aa: , zz: }
secrets: {key: {file: key}}
"""
BUILT = SLEEPER.replace("image: busybox", "build: .")


def running(api: Api) -> list[dict]:
    return [task for task in api.ok("GET", "/tasks") if task["Status"]["State"] == task["DesiredState"] == "running"]


def wanted(api: Api) -> list[str]:
    return sorted(task["ID"] for task in api.ok("GET", "/tasks") if task["DesiredState"] != "shutdown")


def build_of(api: Api) -> str:
    return api.ok("GET", "/services/s_app")["PinnedImage"]["ID"]


def release(project: Project, version: str) -> None:
    project.write({"Dockerfile": f"FROM busybox\nENV VERSION={version}\n"})


@pytest.mark.parametrize("program", ["newer/usr/bin/docker", "root/usr/bin/docker"])
def test_scaling_and_labels_restart_nothing(api: Api, project: Project, program: str) -> None:
    docker = Cli(api, project.directory.parent, program=TOOLS / program)
    project.write({"compose.yaml": RICH, "key": "k"})
    release(project, "1")
    project.deploy("s")
    tasks, build = wanted(api), build_of(api)
    release(project, "2")
    project.docker("build", "-t", "s-app", str(project.directory))
    docker("service", "scale", "-d", "s_app=1")
    docker("service", "update", "-d", "--label-add", "team=blue", "s_app")
    assert build_of(api) == build
    release(project, "1")
    output = project.deploy("s")
    assert "its tasks stay" in output
    assert [line.strip() for line in output.splitlines() if " -> " in line] == ["label team: blue -> none"]
    assert wanted(api) == tasks


@pytest.mark.parametrize("by_shoal", [True, False])
def test_a_rollback_holds_until_the_next_build(api: Api, project: Project, by_shoal: bool) -> None:
    project.write({"compose.yaml": BUILT})
    release(project, f"good-{by_shoal}")
    project.deploy("s")
    good = build_of(api)
    release(project, f"bad-{by_shoal}")
    project.deploy("s")
    bad = build_of(api)
    if by_shoal:
        project.command("rollback", "s")
    else:
        project.docker("service", "rollback", "-d", "s_app")
    for count in (2, 1):
        project.docker("service", "scale", "-d", f"s_app={count}")
    status, warning = project.docker.run_with_stderr("service", "update", "-d", "--force", "s_app")
    assert (status, build_of(api)) == (0, good)
    assert f"--image {bad}" in warning
    release(project, f"fixed-{by_shoal}")
    project.docker("build", "-t", "s-app", str(project.directory))
    project.docker("service", "update", "-d", "--force", "s_app")
    assert build_of(api) not in (good, bad)


def test_an_update_does_not_take_the_build_of_a_failed_deployment(api: Api, project: Project) -> None:
    project.write({"compose.yaml": BUILT})
    release(project, "deployed")
    project.deploy("s")
    deployed = build_of(api)
    release(project, "refused")
    nowhere = "  late: {image: busybox, deploy: {placement: {constraints: [node.labels.gpu==yes]}}}\n"
    project.write({"compose.yaml": BUILT + nowhere})
    project.deploy("s", status=1)
    refused = api.ok("GET", "/images/s-app/json")["Id"]
    status, warning = project.docker.run_with_stderr("service", "update", "-d", "--limit-memory=100M", "s_app")
    assert (status, build_of(api)) == (0, deployed)
    assert f"--image {refused}" in warning
    project.docker("service", "update", "-d", "--image", refused, "s_app")
    assert build_of(api) == refused


@pytest.mark.parametrize("order", ["dry run, build", "build, dry run", "rollback, build"])
def test_an_update_takes_a_build_by_hand_with_the_id_of_a_deployment(api: Api, project: Project, order: str) -> None:
    project.write({"compose.yaml": BUILT})
    release(project, f"first {order}".replace(" ", "-"))
    project.deploy("s")
    first = build_of(api)
    release(project, f"second {order}".replace(" ", "-"))
    for step in order.split(", "):
        if step == "dry run":
            project.deploy("s", "--dry-run")
        elif step == "rollback":
            project.deploy("s")
            project.command("rollback", "s")
        else:
            project.docker("compose", "--project-name=s", f"--project-directory={project.directory}", "build")
    project.docker("service", "update", "-d", "--force", "s_app")
    assert build_of(api) == api.ok("GET", "/images/s-app/json")["Id"] != first


@pytest.mark.parametrize("way_out", ["history --clear", "stack rm"])
def test_the_secret_of_a_kept_revision_can_be_removed(api: Api, project: Project, way_out: str) -> None:
    project.write({"compose.yaml": SLEEPER + "    secrets: [key]\nsecrets: {key: {file: key}}\n", "key": way_out})
    project.deploy("s")
    old = api.ok("GET", "/services/s_app")["Spec"]["TaskTemplate"]["ContainerSpec"]["Secrets"][0]["SecretName"]
    project.write({"key": "new"})
    project.deploy("s")
    status, error = project.docker.run_with_stderr("secret", "rm", old)
    assert status == 1
    assert "run shoal history --clear s" in error
    if way_out == "stack rm":
        project.docker("stack", "rm", "s")
    else:
        project.command("history", "--clear", "--yes", "s")
    names = [secret["Spec"]["Name"] for secret in api.ok("GET", "/secrets")]
    assert old not in names
    assert len(names) == (0 if way_out == "stack rm" else 1)


def test_a_change_of_privileged_replaces_the_tasks(api: Api, project: Project) -> None:
    def is_privileged() -> bool:
        until(lambda: len(running(api)) == 1, what="one task")
        container = running(api)[0]["Status"]["ContainerStatus"]["ContainerID"]
        return api.ok("GET", f"/containers/{container}/json")["HostConfig"]["Privileged"]

    project.write({"compose.yaml": SLEEPER + "    privileged: true\n"})
    project.deploy("s")
    assert is_privileged()
    project.write({"compose.yaml": SLEEPER})
    assert "its tasks will be replaced" in project.deploy("s")
    assert not is_privileged()
    assert "nothing would change" in project.deploy("s", "--dry-run")
    project.command("rollback", "s")
    assert is_privileged()


PROTECTED = (
    SERVER
    + """    labels:
      shoal.http.host: ${COMPOSE_PROJECT_NAME}.test
      shoal.http.port: "80"
      shoal.http.tls: "off"
      shoal.http.basic-auth: secret:admins
      shoal.http.maintenance-page: config:page
      shoal.http.route.a.path: /a
      shoal.http.route.a.forward-auth: service:app/verify
secrets: {admins: {file: "${USERS:-./users}"}}
configs: {page: {content: "back at 5 $$"}}
"""
)


def test_labels_follow_the_secrets_of_their_own_stack(api: Api, project: Project) -> None:
    def option(stack: str, name: str) -> str:
        return api.ok("GET", f"/services/{stack}_app")["Spec"]["Labels"][f"shoal.http.{name}"]

    project.write({"compose.yaml": PROTECTED, "users": BCRYPT})
    project.deploy("shop")
    first, tasks = option("shop", "basic-auth"), wanted(api)
    assert first.startswith("secret:shop_admins-")
    assert option("shop", "route.a.forward-auth") == "service:shop_app/verify"
    page = api.ok("GET", f"/configs/{option('shop', 'maintenance-page').removeprefix('config:')}")
    assert base64.b64decode(page["Spec"]["Data"]) == b"back at 5 $"
    for users in (SHA512, f"{SHA512}\n{BCRYPT}"):
        project.write({"users": users})
        project.deploy("shop")
    assert option("shop", "basic-auth") != first
    assert wanted(api) == tasks
    status, error = project.docker.run_with_stderr("secret", "rm", first.removeprefix("secret:"))
    assert status == 1
    assert "is needed to roll back the stack shop" in error
    newest = option("shop", "basic-auth")
    assert "keeps the present passwords of shop_admins" in project.command("rollback", "shop", "1")
    assert option("shop", "basic-auth") == newest
    status, warning = project.docker.run_with_stderr("service", "rollback", "-d", "shop_app")
    assert status == 0
    assert "keeps its present passwords" in warning
    assert option("shop", "basic-auth") == newest

    project.replace("compose.yaml", "secret:admins", "secret:shop_admins")
    assert "For this stack's own, write secret:admins" in project.deploy("staging", status=1)
    project.replace("compose.yaml", "secret:shop_admins", "secret:admins")
    project.deploy("staging")
    assert option("staging", "basic-auth").startswith("secret:staging_admins-")


def test_the_plan_refuses_a_service_that_no_node_can_run(api: Api, project: Project) -> None:
    late = "  late: {image: busybox, depends_on: [app], deploy: {placement: {constraints: [node.labels.gpu==yes]}}}\n"
    project.write({"compose.yaml": SLEEPER + late})
    assert "cannot run service s_late: no node meets" in project.deploy("s", status=1)
    assert api.ok("GET", "/services") == []
    assert "s is submitted" in project.deploy("s", "--detach")


def test_no_build_says_that_it_does_not_use_a_dry_run(project: Project) -> None:
    project.write({"compose.yaml": BUILT})
    release(project, "1")
    project.deploy("s")
    release(project, "2")
    project.deploy("s", "--dry-run")
    assert "keeps its image, because this deployment builds none" in project.deploy("s", "--no-build")


def test_a_warning_does_not_replace_the_last_line_of_a_plan(project: Project) -> None:
    text = "version: '3.8'\nservices: {app: {image: busybox, deploy: {replicas: 0, labels: {shoal.team: blue}}}}\n"
    project.write({"stack.yaml": text})
    project.docker("stack", "deploy", "-c", str(project.directory / "stack.yaml"), "s")
    lines = project.shoald("plan", "-c", "stack.yaml", "s").stdout.decode().splitlines()
    assert lines[0].startswith("warning: ")
    assert lines[-1] == "nothing would change"


def test_a_subnet_that_overlaps_the_gateway_bridge_is_refused(api: Api, project: Project) -> None:
    project.write({"compose.yaml": SLEEPER})
    project.deploy("s")
    subnet = api.ok("GET", "/networks/docker_gwbridge")["IPAM"]["Config"][0]["Subnet"]
    project.write({"compose.yaml": SLEEPER + f"networks: {{default: {{ipam: {{config: [{{subnet: {subnet}}}]}}}}}}\n"})
    assert "overlaps this node's docker_gwbridge" in project.deploy("t", status=1)
    project.docker("network", "create", "-d", "overlay", "--attachable", f"--subnet={subnet}", "same")
    status, error = project.docker.run_with_stderr("run", "--rm", "--network=same", "busybox", "true")
    assert status != 0
    assert f"of network same overlaps {subnet}" in error


def test_a_shoal_label_under_labels_replaces_no_task(api: Api, project: Project) -> None:
    def labels() -> tuple[str | None, str | None]:
        spec = api.ok("GET", "/services/s_app")["Spec"]
        return spec["Labels"].get(name), spec["TaskTemplate"]["ContainerSpec"]["Labels"].get(name)

    name = "shoal.http.allow"
    site = SERVER.replace("80", "81") + "    volumes: [/anonymous]\n    ports: ['8099:80']\n"
    site += "    labels:\n      shoal.http.host: s.test\n      shoal.http.port: '81'\n      shoal.http.tls: 'off'\n"
    project.write({"compose.yaml": site})
    project.deploy("s")
    tasks = wanted(api)
    for network in ("10.0.0.0/8", "10.1.0.0/16"):
        project.write({"compose.yaml": f"{site}      {name}: {network}\n"})
        assert "its tasks stay" in project.deploy("s")
        assert (labels(), wanted(api)) == ((network, None), tasks)
    project.replace("compose.yaml", "sleep 1d", "sleep 2d")
    project.deploy("s")
    assert labels() == ("10.1.0.0/16", "10.1.0.0/16")
    status, error = project.docker.run_with_stderr("service", "update", "-d", "--label-rm", name, "s_app")
    assert status == 1
    assert "also pass --container-label-rm" in error
    project.write({"compose.yaml": site.replace("sleep 1d", "sleep 2d")})
    project.deploy("s", "--yes")
    assert labels() == (None, None)


@pytest.mark.usefixtures("registry")
def test_a_local_image_whose_name_is_in_a_registry_is_deployed_once(api: Api, project: Project) -> None:
    def build(version: str) -> None:
        release(project, version)
        project.docker("build", "-t", name, str(project.directory))

    name = "127.0.0.1:5000/app"
    build("pushed")
    project.docker("push", name)
    project.docker("rmi", name)
    project.docker("builder", "prune", "-af")
    build("local")
    project.write({"compose.yaml": SLEEPER.replace("busybox", name)})
    assert "tasks run the registry's image" in project.deploy("s")
    tasks = wanted(api)
    assert "update service" not in project.deploy("s")
    assert wanted(api) == tasks
    build("pushed-later")
    project.docker("push", name)
    assert "its tasks will be replaced" in project.deploy("s")


def test_an_external_bridge_network_gets_advice_that_fits(project: Project) -> None:
    assert project.docker.run_with_stderr("network", "create", "proxy")[0] == 0
    services = "services: {app: {image: busybox, networks: [proxy]}}"
    project.write({"compose.yaml": f"{services}\nnetworks: {{proxy: {{external: true}}}}"})
    assert "docker network create -d overlay --attachable proxy" in project.deploy("s", "--dry-run", status=1)


def test_the_plan_names_the_late_health_check_of_an_image_and_a_protection_that_it_removes(project: Project) -> None:
    route = '{shoal.http.host: shop.test, shoal.http.port: "80", shoal.http.tls: "off"}'
    compose = f"services: {{app: {{build: ., init: true, command: httpd -f, deploy: {{labels: {route}}}}}}}"
    dockerfile = "FROM busybox\nVOLUME /data\nHEALTHCHECK --interval=1m CMD true\n"
    project.write({"compose.yaml": compose, "Dockerfile": dockerfile})
    assert "no connections for 60 s" in project.deploy("shop")
    project.docker("service", "update", "--detach", "--label-add", "shoal.http.allow=10.0.0.0/8", "shop_app")
    project.deploy("shop", "--yes")
    project.docker("service", "update", "--detach", "--label-add", "shoal.http.allow=10.0.0.0/8", "shop_app")
    second = project.deploy("shop", "--yes")
    assert "no connections" not in second
    assert "shop.test loses its present allow access rule" in second
