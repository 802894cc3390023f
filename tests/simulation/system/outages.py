"""An outside monitor. It decides what is down or degraded, and looks at what receivers got."""

import asyncio
import re
from dataclasses import dataclass

from tests.simulation.system.networks import HANGS
from tests.simulation.system.project import PERIOD_S, SITE, STACK
from tests.simulation.system.world import MANAGERS

GUARANTEE = "outages are sent"
LOOK_S = 2.0
SENT_WITHIN_S = 120.0
DRAIN_S = 600.0
"""A schedule or backup that waits for a drained node is planned maintenance for this long."""
RUN_S = 15.0
"""For a run of the job, or a backup, after its scheduled time."""


@dataclass
class Outage:
    began_s: float
    words: str
    """A pattern that a message about it contains."""


def _leaves_open(message, outage):
    """The resolution of one effect of a dead host names that host too, and lists it as still open."""
    return not message.is_resolution or bool(re.search(f"Still open: .*(?:{outage.words})", message.text))


class Monitor:
    def __init__(self, world, user):
        self._world, self._user = world, user
        self._outages = {}
        self._expected_since = {}
        self._last_snapshot = {}
        self._seen_snapshots = 0
        self._works_since = {receiver.name: 0.0 for receiver in world.receivers.all}
        self._site_has_served = False
        self._database_hosts = {}
        """By service: where it ran last."""

    async def run(self):
        while True:
            await asyncio.sleep(LOOK_S)
            if self._world.is_being_restored:  # nobody is left who could send
                self._outages, self._expected_since = {}, {}
                continue
            now_s, down = self._world.now_s, self._what_is_down()
            self._outages = {name: self._outages.get(name) or Outage(now_s, words) for name, words in down.items()}
            can_send = any(self._world.hosts[name].daemon_runs for name in MANAGERS)
            for receiver in self._world.receivers.all:
                if receiver.down or not can_send:
                    self._works_since[receiver.name] = now_s
                for name, outage in self._outages.items():
                    self._check(receiver, name, outage)

    def _what_is_down(self):
        world = self._world
        # Only a leader follows the workers. Without one, each manager names the managers that it cannot reach.
        watched = [host for host in world.hosts.values() if host.name in MANAGERS or world.leader()]
        down = {f"node {host.name}": rf"\b{host.name}\b" for host in watched if self._is_missed(host)}
        if not world.site_hangs and any(found.role == "web" and found.serving for found in world.containers()):
            self._site_has_served = True
            down |= self._failing_routes()
        # The sequences with a replicated service remove the site too.
        elif self._site_has_served and self._user.cluster is None and not self._is_site_off():
            down["the site"] = re.escape(SITE)
        # Without a quorum nothing is scheduled. That is an outage of its own, which the nodes' names tell.
        in_force = self._user.deployed.services if self._user.deployed and world.leader() else ()
        down |= self._failing_services(in_force)
        for snapshot in world.repository.snapshots[self._seen_snapshots :]:
            self._last_snapshot[snapshot.hostname.rpartition(".")[0]] = world.now_s
        self._seen_snapshots = len(world.repository.snapshots)
        succeeded = {}
        for service in in_force:
            if service.role == "job":
                succeeded[f"the schedule of {service.full_name}"] = world.observer.job_succeeded_s.get(
                    service.full_name
                )
            if service.backed_up:
                succeeded[f"the backup of {service.full_name}"] = self._last_snapshot.get(service.full_name)
        self._expected_since = {name: self._expected_since.get(name, world.now_s) for name in succeeded}
        for name, last_s in succeeded.items():
            # The first scheduled time comes up to a period after the deployment.
            if world.now_s - max(last_s or 0, self._expected_since[name] + PERIOD_S) > 2 * PERIOD_S + RUN_S:
                # The whole name: a message about the volume shop_dbdata is not one about the service shop_db.
                down[name] = rf"\b{re.escape(name.rpartition(' ')[2])}\b"
        return down

    def _is_site_off(self):
        """The user has removed or stopped it."""
        world = self._world
        return world.is_site_removed or any(
            web.full_name in world.observer.stopping for web in world.project.with_role("web")
        )

    def _failing_routes(self):
        """A message about a mild state does not count for a total one."""
        leader, found = self._world.leader(), {}
        for route in (
            route for service in (leader.networks.routed() if leader else ()) for route in service.http.served
        ):
            site = SITE + route.paths[0].rstrip("/")
            trouble, is_down = self._world.failing_routes.get(route.name), re.escape(f"The site {site} is down")
            if trouble in (1, HANGS):
                found[f"the route {site}"] = is_down
            elif trouble:
                found[f"a part of {site}"] = "% of its requests" + (f" for {site}" if route.name else "(?! for)")
        return found

    def _failing_services(self, in_force):
        """Those without a route: their replicas crash, or a database's host is off."""
        world, found = self._world, {}
        self._database_hosts |= {
            container.service: container.host for container in world.containers() if container.role == "db"
        }
        for service in () if self._user.scaled or self._user.drained else in_force:
            name = service.full_name
            crashing, host = world.crashing_slots.get(name, ()), self._database_hosts.get(name)
            works = any(container.slot not in crashing for container in world.containers(name))
            if service.replicas == 0:
                continue
            if not works and (crashing or (host is not None and not host.powered)):
                found[f"the service {name}"] = f"{name} [^;\n]*, and is down"
            elif crashing:
                found[f"a part of {name}"] = f"{name} (exits|is missing)"
        return found

    def _is_missed(self, host):
        """A drained worker may be switched off, unless a database that should have moved away is down with it."""
        if host.powered:
            return False
        if host.name in MANAGERS or host.name != self._user.drained:
            return True
        if self._user.deployed is None or self._user.scaled:
            return False  # which databases should run is not known
        observer = self._world.observer
        for service in self._user.deployed.with_role("db"):
            dataset = observer.datasets.get(service.dataset)
            if dataset is None or dataset.may_be_stale or not service.moves or service.replicas == 0:
                continue
            has_data = (host.name, f"{STACK}_{service.volume}") in observer.volumes_with_last_row(dataset)
            if has_data and not self._world.containers(service.full_name):
                return True
        return False

    def _check(self, receiver, name, outage):
        planned = self._user.drained and name.startswith(("the schedule", "the backup"))
        allowed_s = SENT_WITHIN_S + (DRAIN_S if planned else 0)
        waited_s = self._world.now_s - max(outage.began_s, self._works_since[receiver.name])
        if waited_s > allowed_s:
            last = receiver.messages[-1].text.partition("\n")[0] if receiver.messages else "nothing"
            text = f"{name} has been down for {waited_s:.0f} s, and the last message to {receiver.name} was: {last}"
            self._world.observer.require(self._knows(receiver, outage), GUARANTEE, text)

    def _knows(self, receiver, outage):
        """A chat may get only the titles, so there any message counts that came with or after the webhook's."""
        about = [message for message in self._world.receivers.hook.messages if re.search(outage.words, message.news)]
        during = [message for message in about if message.time_s >= outage.began_s and not message.is_resolution]
        still_open = [message for message in about[-1:] if _leaves_open(message, outage)]
        reported = during or still_open
        if receiver.type == "webhook":
            return bool(reported)
        # An earlier message to the chat counts only if it left this fault open. The webhook may be down, or may have
        # just got a further message that is still on its way to the chat.
        named = [message for message in receiver.messages if re.search(outage.words, message.news)]
        if named and _leaves_open(named[-1], outage):
            return True
        since_s = min(outage.began_s, reported[0].time_s - LOOK_S) if reported else outage.began_s - LOOK_S
        return any(message.time_s >= since_s and not message.is_resolution for message in receiver.messages)
