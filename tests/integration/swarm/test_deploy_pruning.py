"""`--prune` keeps a login service for as long as old tasks are served behind it."""

import pytest

from tests.integration.swarm.test_deploy import SERVER, api, project
from tests.support.waiting import until

__all__ = ["api", "project"]
pytestmark = pytest.mark.root

LOGIN = """      shoal.http.forward-auth: service:auth/check
  auth: {image: busybox, init: true, command: sleep 1d, deploy: {update_config: {monitor: 300ms}}}
"""
SITE = (
    SERVER
    + """    labels:
      shoal.http.host: shop.test
      shoal.http.port: "80"
      shoal.http.tls: "off"
"""
)


def names(api):
    return sorted(service["Spec"]["Name"] for service in api.ok("GET", "/services"))


def test_a_login_service_is_removed_last(api, project):
    project.write({"compose.yaml": SITE + LOGIN})
    project.deploy("s", "--allow-broken-addresses")  # the login service has no route
    project.write({"compose.yaml": SITE.replace("sleep 1d", "sleep 2d")})
    assert "s_auth: is not removed yet" in project.deploy("s", "--prune", "--detach", "--dry-run")
    printed = project.deploy("s", "--prune", "--yes")
    assert printed.index("update service s_app") < printed.index("remove service s_auth")
    assert names(api) == ["s_app"]


def test_a_login_service_stays_while_a_canary_waits(api, project):
    site = SITE.replace("deploy: {", "deploy: {replicas: 2, ") + '      shoal.canary: "1"\n'
    project.write({"compose.yaml": site + LOGIN})
    project.deploy("s", "--allow-broken-addresses")
    project.write({"compose.yaml": site.replace("sleep 1d", "sleep 2d")})
    for _ in range(2):
        assert "s_auth: is not removed yet" in project.deploy("s", "--prune", "--yes")
    assert names(api) == ["s_app", "s_auth"]
    status, warning = project.docker.run_with_stderr("service", "scale", "--detach", "s_app=2")
    assert status == 0
    assert "waits until you run shoal promote s_app" in warning
    project.command("promote", "s_app")
    until(
        lambda: api.ok("GET", "/services/s_app")["UpdateStatus"]["State"] == "completed",
        what="the update's end",
    )
    project.deploy("s", "--prune", "--yes")
    assert names(api) == ["s_app"]


def test_a_dry_run_is_not_audited_as_an_unlock(project):
    def unlocked():
        return [line for line in project.command("audit").splitlines() if "stack.unlock" in line]

    project.write({"compose.yaml": SERVER})
    project.deploy("previewed", "--dry-run")
    project.deploy("deployed")
    until(lambda: any("deployed" in line for line in unlocked()), what="the audit entry")
    assert not any("previewed" in line for line in unlocked())
