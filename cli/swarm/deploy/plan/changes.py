"""Compares a stack with the swarm, and has the manager check all changes before the first one is made."""

import contextlib
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import Final

import msgspec
from msgspec.structs import replace

from api.client.client import Client, segment
from api.errors import InvalidArgument, ShoalError
from api.rules.labels import httplabels
from api.rules.labels.origin import inherit_origin
from api.rules.labels.references import files_of
from api.rules.specs.specdiff import describe_file_differences, with_same_run
from api.rules.specs.specform import normal_task
from api.types.labels import SCHEDULE
from api.types.network import Network, NetworkCreate
from api.types.servicestatus import PlannedChange, PlannedResult, PlanRequest
from api.types.swarm import ServiceSpec
from api.types.swarm_views import NodeView, ServiceView, SpecView
from cli.swarm.common.retry import call_with_retries
from cli.swarm.deploy.checks import fixedsettings
from cli.swarm.deploy.checks.differences import notes_on_placement, unchanged_jobs
from cli.swarm.deploy.model import IMAGE_ID, File, Stack, StackService
from cli.swarm.deploy.plan import moves, plantext
from cli.swarm.deploy.plan.plan import Plan
from cli.swarm.deploy.progress import is_stuck
from cli.swarm.deploy.swarm import list_versions, read_existing, replicas_of

ALLOW_UNKNOWN_LABELS: Final = "--allow-unknown-labels"


def _has_other_build(before: ServiceSpec, after: ServiceSpec) -> bool:
    old, new = before.task_template, after.task_template
    is_same_name = old.container_spec.image == new.container_spec.image
    return is_same_name and old.container_spec.labels.get(IMAGE_ID) != new.container_spec.labels.get(IMAGE_ID)


class Comparison:
    """Makes a `Plan`. It only reads, and raises InvalidArgument for a missing external object."""

    def __init__(self, client: Client, draft: Plan) -> None:
        """`draft`: has the stack, the present services and the removals."""
        self._client, self.stack, self.current = client, draft.stack, draft.current
        self.notes: list[str] = []
        self._ids: dict[tuple[str, str], str] = {}
        with client.read_ahead(list_first_reads(client, self.stack)):
            networks, files = self._missing_networks(), self._missing_files()
        self.draft = replace(
            draft, networks=networks, files=files, file_ids=self._ids, moves=moves.find_moves(self.stack, self.current)
        )

    def _missing_networks(self) -> list[NetworkCreate]:
        existing = {network.name: network for network in _find_networks(self._client, self.stack)}
        for name in _list_network_names(self.stack):
            if name in existing and existing[name].scope != "swarm":
                if name in self.stack.external_networks:
                    raise InvalidArgument(
                        f"cannot use the external network {name}: it exists on this host only. Remove it, and create "
                        f"it again with docker network create -d overlay --attachable {name}"
                    )
                raise InvalidArgument(
                    f"cannot use the network {name}: it exists on this host only. If `docker compose up` created it, "
                    "run `docker compose down`, or choose another name for the stack"
                )
        for name in self.stack.external_networks:
            if name not in existing:
                raise self._missing_external_error("network", name, " -d overlay --attachable")
        for network in self.stack.networks:
            if network.name in existing and fixedsettings.list_differences(network, existing[network.name]):
                self.notes.append(fixedsettings.describe_kept_network(network.name))
        # As under Compose, `docker run --network` works. Compose's output does not tell false from the default.
        missing = (network for network in self.stack.networks if network.name not in existing)
        return [replace(network, attachable=network.attachable or network.driver == "overlay") for network in missing]

    def _missing_files(self) -> list[File]:
        missing = []
        for file in self.stack.files:
            name = file.spec.name
            known = find_file_id(self._client, file)
            if not known and file.external:
                raise self._missing_external_error(file.kind, name)
            self._ids[file.kind, name] = known or f"new-{file.kind}-{name}"
            missing += [] if known else [file]
        return missing

    def _missing_external_error(self, kind: str, name: str, options: str = "") -> InvalidArgument:
        if self.stack.is_rollback:
            return InvalidArgument(
                f"cannot roll back: the {kind} {name} has been removed. Deploy from the Compose file"
            )
        return InvalidArgument(
            f"the external {kind} {name} does not exist: create it with docker {kind} create{options}"
        )

    def check(self, *, show_values: bool) -> tuple[Plan, list[str]]:
        """Also returns what the manager would refuse."""
        planned = list(self._iter_planned_changes())
        results = self._client.post("/swarm/plan", list[PlannedResult], PlanRequest(changes=planned))
        if self._restart_dependents(results):
            return self.check(show_values=show_values)
        lines: list[str] = []
        refusals, changed, replaced = [], set(), set()
        interim: dict[str, PlannedResult] = {}
        for change, result in zip(planned, results, strict=True):
            what = f"{change.kind.removesuffix('s')} {result.name}"
            self.notes += [f"{result.name}: {warning}" for warning in result.warnings]
            if result.error:
                refusals.append(f"cannot {change.verb} {what}: {result.error}")
                continue
            if change.verb == "update" and result.name in self._list_interim():
                first = interim.setdefault(result.name, result)
                if first is result:
                    continue  # the line about its removal or its own update covers this
                result.before, result.effect = first.before, result.effect or first.effect
            before, after = result.before, result.after
            details = self._describe_differences(before, after, show_values=show_values) if before and after else []
            if change.verb == "update" and not details:
                continue
            if change.kind == "services" and change.verb != "remove":
                changed.add(result.name)
                if not before or not after or result.effect:
                    replaced.add(result.name)
                refusals += self._without_node(result)
                refusals += self._misspelled_labels(result)
            lines.append(
                f"{change.verb} {what}"
                + (
                    f": {_describe_effect(result, skips_canary=not self.stack.is_from_file)}"
                    if change.verb == "update"
                    else ""
                )
            )
            if len(details) == 1 and before and after and _has_other_build(before, after):  # the usual update
                lines[-1] += f" ({details.pop().strip()})"
            lines += details
            if change.kind == "services" and change.verb != "remove":
                lines += self._format_details(result, show_values=show_values)
                lines += plantext.describe_opened_ports(before, self._get_service(result.name).spec)
        if self.stack.is_from_file:
            self.notes += unchanged_jobs(self.stack, changed | self._find_failed_jobs(changed))
            self.notes += notes_on_placement(self.stack, self.current)
        ordered = moves.with_order(self.draft.moves, self.stack, replaced)
        self.notes += moves.describe_outages(ordered)
        plan = replace(self.draft, changed=frozenset(changed), replaced=frozenset(replaced), lines=lines, moves=ordered)
        return plan, refusals

    def _list_interim(self) -> list[str]:
        """The services that are changed once before their own update or removal."""
        return list(dict.fromkeys([*self.draft.priorities, *(move.giver for move in self.draft.moves)]))

    def _describe_differences(self, before: ServiceSpec, after: ServiceSpec, *, show_values: bool) -> list[str]:
        service = self._get_service(after.name)
        if after.mode.is_job and SCHEDULE not in after.labels:
            before = inherit_origin(before, after)  # any update would run the job again
        if not service.force:
            before = with_same_run(before, after)
        has_resources = service.has_deploy_resources
        return list(
            describe_file_differences(before, after, show_values=show_values, has_deploy_resources=has_resources)
        )

    def _find_failed_jobs(self, changed: set[str]) -> set[str]:
        """Returns the unchanged jobs that the rollout runs again."""
        jobs = {service.spec.name for service in self.stack.services if service.spec.mode.is_job}
        reads = {
            name: partial(self._client.get, f"/services/{self.current[name].id}", ServiceView)
            for name in sorted((jobs & self.current.keys()) - changed)
        }
        # The rollout reports a job that has been removed.
        views = read_existing(self._client, reads)
        stuck = read_existing(
            self._client, {name: partial(is_stuck, self._client, view) for name, view in views.items()}
        )
        return {name for name in stuck if stuck[name]}

    def _format_details(self, result: PlannedResult, *, show_values: bool) -> list[str]:
        """The lines about a created or updated service, apart from its differences."""
        service = self._get_service(result.name)
        if result.before is None:
            return list(plantext.describe_new_service(service, self._get_nodes(), show_values=show_values))
        if result.name in self.draft.stopped:
            return ["    it stays stopped, and gets this change with shoal start"]
        if not result.effect:
            return []
        needs_nodes = service.spec.mode.on_each_node or httplabels.HOST in service.spec.labels
        nodes = self._get_nodes() if needs_nodes else []
        outage = plantext.describe_outage(
            result.before, service, nodes, advises=self.stack.is_from_file, listens=result.listens
        )
        return [outage] if outage else []

    def _get_service(self, name: str) -> StackService:
        return next(service for service in self.stack.services if service.spec.name == name)

    def _get_nodes(self) -> list[NodeView]:
        if not self.stack.nodes:  # a rollback has not needed them so far
            self.stack.nodes = call_with_retries(lambda: self._client.get("/nodes", list[NodeView]))
        return self.stack.nodes

    def _without_node(self, result: PlannedResult) -> list[str]:
        """The rollout would fail, after it has changed other services. A service that needs no task now can wait."""
        if not result.no_node:
            return []
        spec = self.draft.spec(self._get_service(result.name))
        is_idle = spec.mode.global_ is not None or SCHEDULE in spec.labels or not replicas_of(spec, None)
        if is_idle or result.name in self.draft.stopped or not self.stack.is_awaited:
            self.notes.append(f"{result.name}: {result.no_node}")
            return []
        return [f"cannot run service {result.name}: {result.no_node}"]

    def _misspelled_labels(self, result: PlannedResult) -> list[str]:
        """Such a label has no effect, so the service would lack a route or its backups. Only a new one is refused: what
        has run must keep deploying."""
        if not self.stack.is_from_file or self.stack.allows_unknown_labels or not result.misspelled_labels:
            return []
        others = {spec.name for spec in (*(service.spec for service in self.stack.services), *self.stack.unselected)}
        others.discard(result.name)
        # A service that has left the file may be this one under its earlier name.
        earlier = [service.spec for name, service in self.current.items() if name not in others]
        running = {label for spec in earlier for label in (*spec.labels, *spec.task_template.container_spec.labels)}
        return [
            f"{result.name}: unknown label {label}: did you mean {intended}? If not, pass {ALLOW_UNKNOWN_LABELS}"
            for label, intended in result.misspelled_labels.items()
            if label not in running
        ]

    def _restart_dependents(self, results: Sequence[PlannedResult]) -> bool:
        """For `restart: true` in `depends_on`. Returns whether the plan has changed."""
        replaced = {
            result.name
            for result in results
            if result.before and result.after and _replaces_tasks(result.before, result.after)
        }
        others = (service for service in self.stack.services if service.spec.name not in replaced and not service.force)
        dependents = [other for other in others if replaced & set(other.restarts_with) and not other.spec.mode.is_job]
        for dependent in dependents:
            dependent.force = True
        return bool(dependents)

    def _iter_planned_changes(self) -> Iterator[PlannedChange]:
        yield from (
            PlannedChange(verb="remove", kind="services", ref=self.current[name].id)
            for name in self.draft.removed_first
        )
        for name in self._list_interim():
            body = msgspec.to_builtins(self.draft.interim_spec(name, has_released=True))
            yield PlannedChange(verb="update", kind="services", ref=self.current[name].id, body=body)
        for network in self.draft.networks:
            yield PlannedChange(verb="create", kind="networks", body=msgspec.to_builtins(network))
        for file in self.draft.files:
            ref, body = self._ids[file.kind, file.spec.name], msgspec.to_builtins(file.spec)
            yield PlannedChange(verb="create", kind=f"{file.kind}s", ref=ref, body=body)
        for service in self.stack.services:
            current, body = self.current.get(service.spec.name), msgspec.to_builtins(self.draft.spec(service))
            verb, ref = ("create", "") if current is None else ("update", current.id)
            yield PlannedChange(verb=verb, kind="services", ref=ref, body=body, local_image=service.build)
        for name in self.draft.removed_last:
            yield PlannedChange(verb="remove", kind="services", ref=self.current[name].id)


def list_first_reads(client: Client, stack: Stack) -> list[Callable[[], object]]:
    """Those with which a `Comparison` begins, for `Client.read_ahead`."""
    return [partial(_find_networks, client, stack), *(partial(find_file_id, client, file) for file in stack.files)]


def _list_network_names(stack: Stack) -> list[str]:
    return [*stack.external_networks, *(network.name for network in stack.networks)]


def _find_networks(client: Client, stack: Stack) -> list[Network]:
    names = _list_network_names(stack)
    return client.get("/networks", list[Network], filters={"name": names}) if names else []


def find_file_id(client: Client, file: File) -> str | None:
    listed = client.get(f"/{file.kind}s", list[SpecView], filters={"name": [file.spec.name]})
    return next((stored.id for stored in listed if stored.spec["Name"] == file.spec.name), None)


def remove_old_versions(
    client: Client, stack: str, kept: Sequence[ServiceSpec], confirm: Callable[[], None] = lambda: None
) -> None:
    """Of secrets and configs. A version stays while a service, its previous spec or one of `kept` needs it. `confirm`
    is called before any is removed, and raises an error to prevent that."""
    needed = {file for spec in kept for file in files_of(spec)}
    old = [
        (kind, stored.id, stored.spec["Name"])
        for kind, views in list_versions(client, stack).items()
        for stored in views
        if (kind, stored.spec["Name"]) not in needed
    ]
    if not old:
        return
    read_services = partial(client.request, "GET", "/services")
    with client.read_ahead([confirm, read_services]):
        confirm()
        services = read_services()
    for kind, identifier, name in old:
        if identifier.encode() not in services and f'{name}"'.encode() not in services:  # a label has only the name
            with contextlib.suppress(ShoalError):  # a canary's promoted spec needs it
                client.request("DELETE", f"/{kind}s/{segment(identifier)}")


def _replaces_tasks(before: ServiceSpec, after: ServiceSpec) -> bool:
    """Whether the tasks are replaced. A change of the placement alone replaces only those that it excludes."""
    old, new = (replace(normal_task(spec.task_template), placement=None) for spec in (before, after))
    return old != new


def _describe_effect(result: PlannedResult, *, skips_canary: bool) -> str:
    if skips_canary and result.effect and result.is_canary:  # the rollout promotes it at once
        return "its tasks will be replaced"
    return result.effect.replace("would", "will") or "its tasks stay"
