"""The checkers that watch all the time. They see what a user could see: containers, disks, routes and messages.

docs/reference/guarantees.md has the guarantees. Those about a command's result are in `user.py`.
"""

import itertools
import logging
from dataclasses import dataclass, field

from tests.simulation.system.containers import ROWS

INTERNAL_ERROR = "no internal error"


@dataclass
class Dataset:
    last_row: str = ""
    names: set[str] = field(default_factory=set)
    """Of the services and volumes that have had it."""
    is_being_replaced: bool = False
    """A failover or a restore is running."""
    may_be_stale: bool = False
    """Such a command was accepted, and the database has not written since."""
    may_be_gone: bool = False
    """The last row was on a lost disk, or the user has removed it, and the database has not written since."""


class Observer(logging.Handler):
    def __init__(self, world):
        super().__init__(logging.ERROR)
        self._world = world
        self.violations = {}
        """By guarantee, the text of the first one."""
        self.ends_run = lambda guarantee: True
        self.datasets = {}
        self.changed_s = self.commanded_s = 0.0
        """When a service's container last started or ended, and when the last command ended."""
        self.job_succeeded_s = {}
        """By service."""
        self.start_watchers = []
        """Functions that get each container when it starts."""
        self._rows = itertools.count(1)
        self.stopping = set()
        """The services that the user has asked to stop, until they are started again."""
        self.stopped = set()
        """Those of them that are known to have no container."""

    def require(self, condition, guarantee, text):
        """A violation may be found in the middle of the product's code, so it is not raised there."""
        if not condition and guarantee not in self.violations:
            self.violations[guarantee] = text
            self._world.note(f"# violated: {guarantee}")
            if self.ends_run(guarantee):
                self._world.loop.stop()

    def emit(self, record):
        """A traceback in any log is a fault of the product."""
        self.require(not record.exc_info, INTERNAL_ERROR, self.format(record))

    # --- containers -------------------------------------------------------------------------------------------------

    def started(self, container):
        self.require(container.service not in self.stopped, "no side effects", f"{container} starts during its stop")
        logging.getLogger(__name__).info("started: %s %s", container, container.data_volume)
        if container.role != "job":
            self.changed_s = self._world.now_s
        if container.role == "db" or (container.role == "member" and container.data_volume):
            self._check_one_writer(container)
        if container.role == "db":
            self._check_data_stays(container)
        for watcher in self.start_watchers:
            watcher(container)

    def exited(self, container):
        logging.getLogger(__name__).info("exited with %d: %s", container.exit_code, container)
        if container.role != "job":
            self.changed_s = self._world.now_s
        elif container.exit_code == 0:
            self.job_succeeded_s[container.service] = self._world.now_s

    def next_row(self, container):
        """Clients use the first replica. They leave one that a successor has replaced."""
        name = container.env["DATASET"]
        row = f"{name} {next(self._rows)}"
        dataset = self.datasets.setdefault(name, Dataset())
        dataset.names |= {container.service, container.data_volume}
        if container.slot == "1" and (not container.stopping or dataset.last_row in self._rows_of(container)):
            dataset.last_row = row
            if not container.stopping:
                # One failover, restore or loss explains one start on other data, and no later one.
                dataset.may_be_stale = dataset.may_be_gone = False
        return row

    def _check_one_writer(self, container):
        """No Compose file of the workload lets a database share its volume."""
        for other in container.host.containers.running():
            is_peer = other is not container and other.role == container.role
            shares = is_peer and other.data_volume == container.data_volume
            text = f"{container} starts on volume {container.data_volume} while {other} still writes to it"
            self.require(not shares, "one writer", text)
        for other in self._world.containers(container.service):
            both = other is not container and other.slot == container.slot and other.fence and container.fence
            self.require(not both, "one writer", f"{container} is exclusive, and starts while {other} still runs")

    def _check_data_stays(self, container):
        name = container.env["DATASET"]
        dataset, rows = self.datasets.get(name), self._rows_of(container)
        if dataset is None or container.slot != "1" or dataset.last_row in rows:
            return
        if not dataset.last_row:
            return  # its first replica has never written
        if (dataset.is_being_replaced or dataset.may_be_stale) and rows:
            return
        start = f"{container} starts on {'outdated' if rows else 'empty'} volume {container.data_volume}"
        for host_name, volume in self.volumes_with_last_row(dataset):
            self.require(False, "data stays", f"{start}, while {volume} on {host_name} has its last row")
        self.require(dataset.may_be_gone, "data stays", f"{start}, and no volume has its last row")

    def volumes_with_last_row(self, dataset):
        """Pairs of a host's name and a volume's name."""
        found = []
        for host in self._world.hosts.values():
            for volume in host.volume_names():
                path = host.volume_path(volume) / ROWS
                if path.exists() and dataset.last_row in path.read_text().splitlines():
                    found.append((host.name, volume))
        return found

    def _rows_of(self, container):
        path = container.host.volume_path(container.data_volume) / ROWS
        return path.read_text().splitlines() if container.data_volume and path.exists() else []

    # --- routes -----------------------------------------------------------------------------------------------------

    def routes_changed(self, host):
        """A program with an admin page gets requests for it only through a route that controls access."""
        with_admin = {found.name: found for found in self._world.containers() if found.env.get("ADMIN")}
        for service in host.networks.routed():
            route = route_for(service, "/admin/")
            if route is not None and not (route.policy and route.policy.controls_access):
                for task in service.tasks:
                    text = f"{host.name} serves /admin of {with_admin.get(task.name)} without a password"
                    self.require(not (task.serving and task.name in with_admin), "access rules hold", text)


def route_for(service, path):
    """The one with the longest matching prefix."""
    matching = [
        (len(prefix), route) for route in service.http.served for prefix in route.paths if path.startswith(prefix)
    ]
    return max(matching, key=lambda pair: pair[0], default=(0, None))[1]
