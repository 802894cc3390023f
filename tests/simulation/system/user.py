"""The user's commands, with the checkers of their results: success is true, no side effects, old until new, spread."""

import contextlib
import re
from collections import Counter
from dataclasses import replace

from tests.simulation.system.behaviors import ENDS_AT_ONCE
from tests.simulation.system.observer import Dataset, route_for
from tests.simulation.system.project import ANONYMOUS, EXTERNAL, STACK

IMAGE_ID_LABEL = "com.docker.compose.image"
_SETS_REPLICAS = "docker service (scale|rollback)|shoal scale"
TIMEOUT = "--timeout=90"
CALM_S = 45.0
"""After the last fault, the managers have noticed its end within this time."""


class User:
    def __init__(self, world):
        self.world = world
        self.deployed = None
        """The project that the last command has reported as deployed. None if that command failed."""
        self.scaled = False
        """Since that deployment."""
        self.drained = None
        self.faults = {}
        """The open ones, by name."""
        self.lasting_faults = set()
        """The names of those that no step repairs."""
        self.disturbed_s = -CALM_S
        self.had_trouble = False
        """A fault, a bad build, or a failed command: something that may be worth a message."""
        self.lost_volumes = set()
        """The names of those that were on a lost disk."""
        self.removed = []
        """Services that were taken out of the file."""
        self.has_switched_databases = False
        """So a service without replicas may exist beside another one on the same volume."""
        self.plain_service = None
        """Of a second stack, which `docker stack deploy` manages."""
        self.cluster = None
        """The replicated service of `membersearch.py`."""
        self.accident_share = 0.0
        self.second_client = None
        self.replayable = True
        self.built_on = None
        """The host that has built the deployed images; None if that is not known."""
        self._projects = {}
        """By commit."""
        self._passwords = []
        """The last one that was deployed for certain, and those that later deployments may have stored."""

    def require(self, condition, guarantee, text):
        self.world.observer.require(condition, guarantee, text)

    def disturb(self):
        self.disturbed_s, self.had_trouble = self.world.now_s, True

    def begin_fault(self, name, line, repair_line, repair):
        """The lines are for the transcript. `repair`: a function, which may return a coroutine."""
        self.world.note(line)
        self.faults[name] = repair_line, repair
        self.had_trouble = True

    async def end_fault(self, name):
        line, repair = self.faults.pop(name)
        self.lasting_faults.discard(name)
        self.world.note(line)
        if (pending := repair()) is not None:
            await pending
        self.disturb()

    async def end_passing_faults(self):
        for name in [name for name in self.faults if name not in self.lasting_faults]:
            await self.end_fault(name)

    def power_off(self, host):
        name = host.name
        self.begin_fault(f"power {name}", f"script/lab kill --host {name}", f"script/lab start {name}", host.power_on)
        host.power_off()

    def is_calm(self, tolerated=()):
        return not self.faults.keys() - set(tolerated) and self.world.now_s - self.disturbed_s >= CALM_S

    # --- deployments ------------------------------------------------------------------------------------------------

    async def deploy(self, *options, host=None, accident=None):
        for service in self.world.project.with_role("db"):
            if await self._is_new_database(service):
                self.world.project = self.world.project.with_changed(service, dataset=service.name)
        project = self.world.project
        self._projects[project.commit] = project
        unchanged = self.deployed is not None and not self.scaled and _for_tasks(self.deployed) == _for_tasks(project)
        host = host or self.world.default_manager()
        has_cache, self.built_on = host is self.built_on, host
        async with contextlib.AsyncExitStack() as checks:
            if unchanged and has_cache and "--prune" not in options:
                # The accident may be a second client that scales this service down.
                resized = project.with_role("web")[0].full_name if accident is not None else ""
                what = "a deployment that changes no container"
                await checks.enter_async_context(self.without_side_effects(what, resized=resized))
            await checks.enter_async_context(self._keeping_databases(project))
            await checks.enter_async_context(self.spreading())
            was_calm, self.deployed = self.is_calm(), None
            self._passwords.append(project.password)
            command = await self.world.shoal("deploy", TIMEOUT, *options, host=host, accident=accident)
            # A failed deployment may end before it stores the password, and one without a route does not need it.
            if command.status == 0 and any(service.has_admin for service in project.services):
                self._passwords = [project.password]
            # A second client may have scaled a service after the deployment has set its count.
            self._check_deployed(command, project, was_calm, sets_replicas=self.second_client is None)
        return command

    async def _is_new_database(self, service):
        """A database that a deployment or a rollback has removed, and that returns with a name and a volume that it
        never had, has no data of its own. One that still exists keeps its data, even without a container."""
        dataset = self.world.observer.datasets.get(service.dataset)
        if dataset is None or service.volume == ANONYMOUS or service.volume.startswith(EXTERNAL):
            return False
        if not dataset.names.isdisjoint({service.full_name, f"{STACK}_{service.volume}"}):
            return False
        containers = [found for found in self.world.containers() if not found.stopping]
        if any(found.env.get("DATASET") == service.dataset for found in containers):
            return False
        stored = await self.world.inspect("/services")
        return stored is not None and not any(_has_dataset(other, service.dataset) for other in stored)

    async def rollback(self, *, host=None, accident=None):
        async with self.spreading():
            was_calm, self.deployed, self.built_on = self.is_calm(), None, None
            command = await self.world.shoal("rollback", STACK, TIMEOUT, host=host, accident=accident)
            number = re.search(r"is (?:back|already) at revision (\d+)", command.output)
            history = await self.world.inspect(f"/swarm/stacks/{STACK}/revisions") if number else None
            commits = [
                found["Commit"] for found in (history or {}).get("Revisions", ()) if found["Number"] == int(number[1])
            ]
            project = self._projects.get(commits[0]) if commits else None
            if project is not None:
                project = replace(project, password=self._password_in_force(project))
            # A rollback keeps a count that the user has set with the docker CLI.
            by_hand = any(re.search(_SETS_REPLICAS, entry.line) for entry in self.world.transcript)
            self._check_deployed(command, project, was_calm, sets_replicas=not by_hand)
        return command

    async def scale(self, service, count, *, host):
        was_calm, name = self.is_calm(), service.full_name
        command = await self.world.shoal("scale", f"{name}={count}", TIMEOUT, host=host)
        self.had_trouble |= command.status != 0
        # A canary that waits is all that the command can wait for.
        if command.status == 0 and was_calm and self.is_calm() and "canary" not in command.output:
            running = len(self.world.containers(name))
            self.require(running == count, "success is true", f"{name} was scaled to {count}, and runs {running} tasks")

    async def restart(self, service, *, host):
        was_calm, name = self.is_calm(), service.full_name
        before = self.world.containers(name)
        command = await self.world.shoal("restart", name, TIMEOUT, host=host)
        self.had_trouble |= command.status != 0
        if command.status == 0 and was_calm and self.is_calm():
            for container in before:
                self.require(not container.serving, "success is true", f"{container} still serves after a restart")

    def _password_in_force(self, project):
        """A rollback keeps the last deployed password, so that no revoked one becomes valid. All nodes must agree."""
        accepted = self.accepted_passwords()
        for password in reversed(self._passwords):
            if replace(project, password=password).users().strip() in accepted:
                return password
        return self._passwords[-1]

    def accepted_passwords(self):
        return {lines for _, _, lines in self._accepted_users()}

    def _accepted_users(self):
        """For each host and protected service: their names, and the lines of the htpasswd file."""
        for host in self.world.hosts.values():
            for routed in host.networks.routed():
                if (users := route_for(routed, "/admin/").users) is not None:
                    yield host.name, routed.name, users.lines.strip()

    def _check_deployed(self, command, project, was_calm, *, sets_replicas):
        self.had_trouble |= command.status != 0
        if command.status != 0 or project is None:
            return
        self.deployed, self.scaled = project, False
        if not (was_calm and self.is_calm()):
            return  # a host may have failed just after the command has seen its tasks run
        for service in project.with_role("web", "worker", "db"):
            running = [found for found in self.world.containers(service.full_name) if not found.stopping]
            if service.replicas == 0:
                text = f"the command succeeded without replicas of {service.full_name}, but it runs"
                self.require(not (running and sets_replicas), "success is true", text)
                continue
            if re.search(rf"\b{service.full_name}: is rolled back to revision", command.output):
                continue  # that revision's version was only a canary; `rollbacks.py` checks what runs then
            if not running and re.search(rf"\b{service.full_name}\b.*: has no running task", command.output):
                continue  # a rollback has said that it leaves this service as it is
            if service.fails == ENDS_AT_ONCE:
                continue  # `completions.py` counts its runs
            planned = [found for found in running if is_as_planned(found, service)]
            complete = bool(planned) and (service.canary or planned == running)
            text = f"the command succeeded with build {service.build} and setting {service.setting} planned, but"
            found = ", ".join(f"{other} with setting {other.env.get('SETTING', 0)}" for other in running) or "nothing"
            self.require(complete, "success is true", f"{text} {service.full_name} runs {found}")
            # Without a count in the file the service keeps its own. A canary runs beside the replicas.
            awaits_node = self.drained and re.search(rf"{service.full_name}: runs .*waiting for node", command.output)
            if sets_replicas and service.replicas is not None and not service.canary and not awaits_node:
                text = f"the command succeeded with {service.replicas} replicas, but {service.full_name} runs {found}"
                self.require(len(running) == service.replicas, "success is true", text)
            if service.has_admin:
                self._check_password(project, service)

    def _check_password(self, project, service):
        for host_name, service_name, lines in self._accepted_users():
            if service_name == service.full_name:
                text = f"the command succeeded, but {host_name} accepts another password than that of the file"
                self.require(lines == project.users().strip(), "success is true", text)

    @contextlib.asynccontextmanager
    async def _keeping_databases(self, project):
        """A node without room for the new image keeps its database running."""
        healthy = self.deployed is not None and self.is_calm(tolerated=["full disk"]) and not self.drained
        kept = [
            container
            for service in project.with_role("db")
            for container in self.world.containers(service.full_name)
            if container.host.no_room_for_images and not self._has_build(container.host, service.build)
        ]
        if healthy and kept and await self.world.until_quiet():
            kept = [container for container in kept if container.running]
        else:
            kept = []
        yield
        if self.is_calm(tolerated=["full disk"]):
            for container in kept:
                text = f"{container} was stopped for a successor whose image did not fit on the disk"
                self.require(container.running, "old until new", text)

    def _has_build(self, host, build):
        return any(self.world.images[image].build == build for image in host.engine.store.index.images)

    # --- checks around any command ----------------------------------------------------------------------------------

    async def is_steady(self):
        waits_for_promotion = self.deployed is not None and any(service.canary for service in self.deployed.services)
        if self.deployed is None or waits_for_promotion or not self.is_calm():
            return False
        return await self.world.until_quiet()

    def _services(self):
        return [container for container in self.world.containers() if container.role != "job"]

    @contextlib.asynccontextmanager
    async def without_side_effects(self, what, *, replaced="", resized=""):
        """No container ends, and no other build starts. `replaced`, `resized`: the service that the command names."""
        steady = await self.is_steady()
        before = self._services()
        yield
        if not (steady and self.is_calm()):
            return
        await self.world.until_quiet()
        after = self._services()
        for container in before:
            fewer = _count(after, container.service) < _count(before, container.service)
            expected = container.service == replaced or (container.service == resized and fewer)
            self.require(container.running or expected, "no side effects", f"{what} has stopped {container}")
        builds = {(container.service, container.env["BUILD"]) for container in before}
        for container in after:
            known = (container.service, container.env["BUILD"]) in builds or not _count(before, container.service)
            self.require(known, "no side effects", f"{what} has started another build: {container}")

    @contextlib.asynccontextmanager
    async def spreading(self):
        """Replicas without data that were spread evenly stay so."""
        was_calm, uneven = self.is_calm() and not self.drained, self._uneven()
        was_quiet = self.world.now_s - self.world.observer.changed_s > 1
        yield
        if was_calm and was_quiet and self._uneven().keys() - uneven.keys() and await self.is_steady():
            for name, counts in self._uneven().items():
                self.require(name in uneven, "spread", f"{name} has these replicas on the nodes: {counts}")

    def _uneven(self):
        stateless = [container for container in self._services() if not container.mounts]
        found = {}
        for name in sorted({container.service for container in stateless}):
            counts = Counter(dict.fromkeys(self.world.hosts, 0))
            counts.update(container.host.name for container in stateless if container.service == name)
            if max(counts.values()) - min(counts.values()) > 1:
                found[name] = dict(counts)
        return found

    # --- volumes ----------------------------------------------------------------------------------------------------

    async def return_to_older_data(self, service, verb, *options):
        """Runs a failover or a restore. Unless it is refused, the database may start once on an older copy."""
        dataset = self.world.observer.datasets.setdefault(service.dataset, Dataset())
        was_pending, requests = dataset.may_be_stale, []
        dataset.is_being_replaced = dataset.may_be_stale = self.had_trouble = True
        try:
            command = await self.world.shoal(
                "volume", verb, service.full_name, *options, accident=lambda _, request: requests.append(request)
            )
        finally:
            dataset.is_being_replaced = False
        # A request whose response was lost may have taken effect.
        effective = requests[:-1] if command.refused else requests
        may_be_accepted = any(request.startswith("POST") for request in effective)
        if not may_be_accepted and not was_pending:
            dataset.may_be_stale = False
        return command

    def lose_disk(self, host):
        observer = self.world.observer
        self.lost_volumes.update(host.volume_names())
        for dataset in observer.datasets.values():
            if any(host_name == host.name for host_name, _ in observer.volumes_with_last_row(dataset)):
                dataset.may_be_gone = True

    @contextlib.asynccontextmanager
    async def removing_unused_volumes(self):
        """The user gives up the data of removed services. That of an existing service must stay."""
        observer = self.world.observer
        stored = [name for name, dataset in observer.datasets.items() if observer.volumes_with_last_row(dataset)]
        yield
        for name in stored:
            dataset = observer.datasets[name]
            if not observer.volumes_with_last_row(dataset):
                services = await self.world.inspect("/services") or ()
                in_use = any(_has_dataset(service, name) for service in services)
                dataset.may_be_gone |= not in_use

    async def check_runs(self, command, service, node):
        """After a move, a failover or a restore. `node`: a pattern that finds the node in the command's output."""
        self.had_trouble |= command.status != 0
        if command.status == 0:
            name = (re.search(r"It runs on (\w+)\.", command.output) or re.search(node, command.output))[1]
            runs = any(found.host.name == name for found in self.world.containers(service.full_name))
            if runs or not self.world.hosts[name].powered:
                return
            # A build that crashes may have ended just after the command has seen it run.
            crashes = await self.has_broken_build(service.full_name)
            text = f"the command succeeded, but no task of {service.full_name} runs on {name}"
            self.require(crashes, "success is true", text)

    async def has_broken_build(self, name):
        stored = await self.world.inspect(f"/services/{name}")
        return stored is not None and self.world.images[container_spec(stored)["Labels"][IMAGE_ID_LABEL]].broken

    async def back_up(self, service):
        earlier = len(self.world.repository.snapshots)
        command = await self.world.shoal("volume", "backup", service.full_name)
        if command.status == 0:
            made = {snapshot.id[:8] for snapshot in self.world.repository.snapshots[earlier:]}
            printed = set(re.findall(r"made snapshot (\w*)", command.output))
            text = f"the backup succeeded with snapshots {sorted(printed)}, and has made {sorted(made)}"
            self.require(printed and printed <= made, "success is true", text)


def container_spec(service):
    return service["Spec"]["TaskTemplate"]["ContainerSpec"]


def _has_dataset(service, name):
    return f"DATASET={name}" in container_spec(service)["Env"]


def is_as_planned(container, service):
    wanted = service.variables() | service.build_arguments()
    return all(container.env.get(name, "") == wanted.get(name, "") for name in ("BUILD", "SETTING", "ADMIN"))


def _count(containers, service):
    return sum(container.service == service for container in containers)


def _for_tasks(project):
    """What containers see of a project, or what decides where they run."""
    services = [vars(service) | {"note": 0} for service in project.services]
    return services, project.token, project.password, bool(project.api_key)
