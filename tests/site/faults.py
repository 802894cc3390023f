"""The faults and their limits. To add a fault, write a function and list it in `FAULTS`.

A function applies its fault to a site that serves, and undoes it. The test then waits until the site has recovered.
"""

import os
import random
import time
from collections.abc import Callable
from dataclasses import dataclass

from tests.runner import rotation
from tests.site.client import HOST
from tests.site.deployment import APP, DATABASE, DEADLINE_S, NODES, PROXY, WORKER, Site
from tests.site.results import Limit
from tests.support import background
from tests.support.https import shoald, wait_served

DAEMON_DOWN_S = 30
FAILED_TASKS = 5


@dataclass(frozen=True)
class Fault:
    name: str
    apply: Callable[[Site], None]
    limit: Limit
    full_only: bool = False
    proxy: str = ""
    """The only proxy with which it runs."""


def rolling_update(site: Site) -> None:
    site.version = str(int(site.version) + 1)
    site.docker("service", "update", "--detach", "--env-add", f"VERSION={site.version}", APP)

    def updated() -> bool:
        environments = [task["Spec"]["ContainerSpec"]["Env"] for task in site.tasks(APP)]
        return environments == [[f"VERSION={site.version}"]] * len(NODES) and site.update_state(APP) == "completed"

    site.wait(updated, "the update to complete")


def failed_update(site: Site) -> None:
    site.docker("service", "update", "--detach", "--env-add", "VERSION=broken", APP)
    site.wait(lambda: site.update_state(APP) == "rollback_completed", "the rollback to complete")


def undo_bad_release(site: Site) -> None:
    """The release is healthy, so only the operator can tell that it is bad."""

    def containers() -> dict[str, list[object]]:
        return {name: [task["Spec"]["ContainerSpec"] for task in site.tasks(name)] for name in (APP, PROXY, WORKER)}

    before, (database,), good = containers(), site.tasks(DATABASE), site.version
    site.shoal(
        "deploy", "-f", "site.yaml", "-f", "nginx.yaml", "-f", "bad-release.yaml", "site", "app", "proxy", "worker"
    )
    site.version = "bad"
    site.wait_serving()
    assert all("VERSION=bad" in spec["Env"] for specs in containers().values() for spec in specs)
    site.shoal("rollback", "site")
    site.version = good
    assert containers() == before
    assert [task["ID"] for task in site.tasks(DATABASE)] == [database["ID"]]


def drain_worker(site: Site) -> None:
    site.ensure_app_task(site.other_worker)
    _drain(site, site.other_worker)
    site.wait_serving()
    _activate(site, site.other_worker)


def drain_database_node(site: Site) -> None:
    _drain(site, site.database_node)
    _activate(site, site.database_node)


def partition_worker(site: Site) -> None:
    site.ensure_app_task(site.other_worker)
    _isolate(site, site.other_worker)
    site.wait_serving()
    site.lab.heal()


def partition_database_node(site: Site) -> None:
    """The node returns with the old server running and a new task assigned."""
    _isolate(site, site.database_node)
    site.lab.heal()


def power_off_worker(site: Site) -> None:
    _fail_over(site, site.other_worker)


def power_off_leader(site: Site) -> None:
    _fail_over(site, site.leader())


def reboot_worker(site: Site) -> None:
    site.ensure_app_task(site.other_worker)
    _reboot(site, site.other_worker)


def reboot_leader(site: Site) -> None:
    leader = site.leader()
    site.ensure_app_task(leader)
    _reboot(site, leader)


def power_off_database_node(site: Site) -> None:
    _power_off(site, site.database_node)
    site.lab.start(site.database_node, timeout_s=DEADLINE_S)


def kill_daemon_of_database_node(site: Site) -> None:
    """The database keeps running, and also serves the replacement of the node's app task."""
    site.ensure_app_task(site.database_node)
    (before,) = site.tasks(DATABASE)
    _kill_daemon(site, site.database_node)
    site.wait_recovered()
    assert [task["ID"] for task in site.tasks(DATABASE)] == [before["ID"]]


def kill_daemon_of_leader(site: Site) -> None:
    _kill_daemon(site, site.leader())


def fail_background_tasks(site: Site) -> None:
    """On the leader, and on the node that gets the client's requests. SHOAL_SITE_SEED repeats a choice."""
    seed = int(os.environ.get("SHOAL_SITE_SEED", rotation.commit_day()))
    print(f"SHOAL_SITE_SEED={seed}")
    rng = random.Random(seed)
    entry = next(node for node in NODES if site.lab.host(node).address == site.client.address)
    for node in (site.leader(), entry):
        for name in rng.sample(sorted(background.supervised_tasks(site.lab, node)), FAILED_TASKS):
            print(f"failing {name} on {node}")
            background.fail(site.lab, node, name)


def restart_database(site: Site) -> None:
    """A damaged volume may show only when a server starts from it."""
    (old,) = site.tasks(DATABASE)
    site.docker("service", "update", "--detach", "--force", DATABASE)
    site.wait(lambda: any(task["ID"] != old["ID"] for task in site.tasks(DATABASE)), "a new database task")


def renew_certificate(site: Site) -> None:
    old = wait_served(site.lab, site.leader(), HOST, site.roots).certificate
    shoald(site.lab, "http", "renew", HOST, node=site.leader())
    for node in NODES:
        wait_served(site.lab, node, HOST, site.roots, unlike=old)


def restart_daemon_of_proxy(site: Site) -> None:
    """On the node that gets the client's requests."""
    node = next(node for node in NODES if site.lab.host(node).address == site.client.address)
    site.lab.stop(node, timeout_s=DEADLINE_S)
    site.wait_serving()
    site.lab.start(node, timeout_s=DEADLINE_S)


def _drain(site: Site, node: str) -> None:
    site.avoid(node)
    site.docker("node", "update", "--availability", "drain", node)
    site.wait(lambda: not site.get("/containers/json", node), f"the containers of {node} to stop")


def _activate(site: Site, node: str) -> None:
    site.docker("node", "update", "--availability", "active", node)


def _isolate(site: Site, node: str) -> None:
    site.avoid(node)
    site.lab.partition([node], [other for other in NODES if other != node])
    site.wait_down(node)


def _power_off(site: Site, node: str) -> None:
    site.avoid(node)
    site.lab.power_off(node)
    site.wait_down(node)


def _fail_over(site: Site, node: str) -> None:
    """The site must serve again without the node."""
    site.ensure_app_task(node)
    _power_off(site, node)
    site.wait_serving()
    site.lab.start(node, timeout_s=DEADLINE_S)


def _reboot(site: Site, node: str) -> None:
    site.avoid(node)
    site.lab.shut_down(node, timeout_s=DEADLINE_S)
    site.lab.start(node, timeout_s=DEADLINE_S)


def _kill_daemon(site: Site, node: str) -> None:
    site.avoid(node)
    site.lab.kill(node)
    # duration: the length of the fault
    restart_at = time.monotonic() + DAEMON_DOWN_S
    site.wait_down(node)
    time.sleep(max(0.0, restart_at - time.monotonic()))
    site.lab.start(node, timeout_s=DEADLINE_S)


# A planned change fails no request, nor does a daemon that is down.
# The other limits leave a wide margin for a busy machine.
NO_FAILURE = Limit(failed=0)
FAILOVER = Limit(outage_s=20)
DATABASE_DOWN = Limit(outage_s=120)

FAULTS = (
    Fault("rolling update", rolling_update, NO_FAILURE),
    Fault("failed update", failed_update, NO_FAILURE),
    Fault("rollback of a bad release of three services", undo_bad_release, NO_FAILURE, proxy="nginx"),
    Fault("a random background task fails", fail_background_tasks, NO_FAILURE),
    Fault("drain of a worker", drain_worker, NO_FAILURE),
    Fault("reboot of a worker", reboot_worker, NO_FAILURE),
    Fault("reboot of the leader", reboot_leader, NO_FAILURE, full_only=True),
    Fault("partition of a worker", partition_worker, FAILOVER, full_only=True),
    Fault("power loss of a worker", power_off_worker, FAILOVER),
    Fault("power loss of the leader", power_off_leader, FAILOVER),
    Fault("shoald killed for 30 s on the leader", kill_daemon_of_leader, NO_FAILURE, full_only=True),
    Fault("drain of the database's node", drain_database_node, DATABASE_DOWN, full_only=True),
    Fault("power loss of the database's node", power_off_database_node, DATABASE_DOWN, full_only=True),
    Fault("partition of the database's node", partition_database_node, DATABASE_DOWN),
    Fault("shoald killed for 30 s on the database's node", kill_daemon_of_database_node, NO_FAILURE),
    Fault("restart of the database", restart_database, DATABASE_DOWN),  # keep it last: it checks the volume
)

IN_FLIGHT = Limit(failed=1)
"""Requests are 0.2 s apart, and go to five tasks in turn."""
HTTPS_FAULTS = (
    Fault("rolling update", rolling_update, NO_FAILURE),
    Fault("drain of a worker", drain_worker, NO_FAILURE),
    Fault("renewal of the certificate", renew_certificate, NO_FAILURE),
    Fault("restart of shoald on the proxy's node", restart_daemon_of_proxy, NO_FAILURE),
    Fault("power loss of a worker", power_off_worker, IN_FLIGHT),
)
"""With Shoal's own HTTP proxy."""
