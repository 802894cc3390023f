"""The terms by which a plan is judged, as `api.rules.rollout.decide` needs them. Pure."""

from collections.abc import Callable, Iterator, Mapping, Sequence

import msgspec

from api.rules.labels import httplabels
from api.rules.rollout.addresses import list_renamed
from api.rules.rollout.state import Service, Terms
from api.types.labels import CANARY, SCHEDULE
from api.types.mountsharing import has_writable_data, repository_of
from api.types.stacks import Result, RevisionView
from api.types.swarm import MONITOR_NS, ServiceSpec, UpdateConfig
from api.types.volumelocations import SHARE_LABEL
from base.clock import NS
from cli.swarm.deploy.apply.interruptions import has_spec
from cli.swarm.deploy.model import DATABASE_IMAGES, IMAGE_ID, mounts_of, written_sources_by_path
from cli.swarm.deploy.plan.plan import Plan
from cli.swarm.deploy.plan.replacement import is_periodic_or_job
from cli.swarm.deploy.plan.revert import is_migration
from cli.swarm.deploy.swarm import replicas_of


class Evidence(msgspec.Struct, kw_only=True):
    """The addresses before a deployment. The first two fields are as in `StackRevision`."""

    worked: dict[str, str] = {}
    statuses: dict[str, int] = {}
    broken: set[str] = set()


class Scope:
    """The changes that get a verdict together."""

    def __init__(
        self,
        plan: Plan,
        earlier: Sequence[ServiceSpec] = (),
        unsettled: Sequence[RevisionView] = (),
        listens: Callable[[str], bool] = bool,
    ) -> None:
        """
        Args:
            earlier: the specs to which the services may return. A new service has none.
            unsettled: as `interruptions.find_unsettled`. Their changes count as this deployment's own, and it compares
                with the addresses from before them.
            listens: whether a service has had a port open before the deployment.
        """
        self._plan, self._earlier = plan, earlier
        selected = {service.spec.name for service in plan.stack.services}
        # Any new revision ends the leader's check of an interrupted one, also if it is about other services.
        interrupted = [revision for revision in unsettled if revision.worked and revision.result is Result.INTERRUPTED]
        repeated = [
            revision for revision in unsettled if revision.is_live_but_broken or selected.intersection(revision.planned)
        ]
        self._compared = [*interrupted, *(revision for revision in repeated if revision.worked)]
        planned = {name for revision in self._compared for name in revision.planned}
        continued = {name for revision in interrupted for name in revision.planned}
        self._inherited = planned & (selected | continued) & plan.current.keys()
        self._unrepaired = frozenset(name for revision in repeated if revision.failure for name in revision.addresses)
        gone = {spec.name for spec in earlier if spec.name in planned} - plan.current.keys() - plan.changed
        # A stopped service has served no address, and its restoration would start it.
        self._removed = frozenset({*plan.removed_names, *gone} - plan.stopped)
        self._specs = {name: plan.current[name].spec for name in self._inherited}
        self._specs |= {service.spec.name: plan.spec(service) for service in plan.stack.services}
        # The user expects whatever calls a server that is scaled to 0 to fail. Nothing calls a worker.
        self._stops_server = any(map(listens, self._list_stopped()))
        # After a failure, only a service that has kept its new version lacks the evidence.
        self._unproven = {
            name
            for revision in repeated
            for name in selected.intersection(revision.planned)
            if revision.result is not Result.FAILED or has_spec(revision, self._specs[name])
        }

    @property
    def compares_addresses(self) -> bool:
        """Whether it changes anything that can break an address, and not on purpose."""
        current = self._plan.current
        removes_server = any(
            name not in current or not is_periodic_or_job(current[name].spec) for name in self._removed
        )
        can_break = removes_server or any(map(self._is_suspect, self._specs.values()))
        return bool(current) and can_break and not self._stops_server

    def complete(self, evidence: Evidence) -> None:
        """Adds the addresses from before the unsettled deployments."""
        for revision in self._compared:
            evidence.worked = revision.worked | evidence.worked
            evidence.statuses |= revision.statuses

    def list_terms(self, timeout_s: float, evidence: Evidence | None, *, is_atomic: bool = False) -> Terms:
        """`evidence`: None if no address counts."""
        plan = self._plan
        dependencies = {service.spec.name: frozenset(service.after) for service in plan.stack.services}
        services = {
            name: self._describe(spec, dependencies.get(name, frozenset())) for name, spec in self._specs.items()
        }
        terms = Terms(
            services=services,
            timeout_s=timeout_s,
            is_atomic=is_atomic,
            removed=self._removed,
            # A service that is removed last keeps its traffic until then. After `shoal env set`, the user may still be
            # changing the password at its other end.
            judges_early=not plan.removed_last and not plan.stack.is_patch,
        )
        if evidence is None or self._stops_server:
            return terms
        renamed = self._find_renamed(evidence.worked)
        worked = evidence.worked | {new: evidence.worked[old] for new, old in renamed.items()}
        pages = {new: evidence.statuses[old] for new, old in renamed.items() if old in evidence.statuses}
        checked = [self._specs[name] for name in plan.changed | self._inherited | self._unproven]
        return msgspec.structs.replace(
            terms,
            worked=worked,
            pages=frozenset(evidence.statuses | pages),
            renamed=frozenset(renamed),
            broken_before=frozenset(evidence.broken - worked.keys()),
            checked=frozenset(spec.name for spec in checked if httplabels.is_on_ingress(spec)),
            unrepaired=self._unrepaired,
        )

    def _find_renamed(self, worked: Mapping[str, str]) -> dict[str, str]:
        """Returns the new addresses, each with the one that it replaces."""
        renamed: dict[str, str] = {}
        for name, owner in worked.items():
            for before in self._earlier:
                if before.name == owner and owner in self._specs:
                    renamed |= {
                        new: name for new in list_renamed(name, before, self._specs[owner]) if new not in worked
                    }
        return renamed

    def _list_stopped(self) -> Iterator[str]:
        for name, spec in self._specs.items():
            before = self._plan.current.get(name)
            was_running = before is not None and not before.is_stopped and replicas_of(before.spec, None)
            if was_running and not replicas_of(spec, before) and not is_periodic_or_job(spec):
                yield name

    def _is_suspect(self, spec: ServiceSpec) -> bool:
        before = self._plan.current.get(spec.name)
        if is_periodic_or_job(spec) or not replicas_of(spec, before) or (before is not None and before.is_stopped):
            return False
        has_other_routes = before is not None and httplabels.routes(before.spec.labels) != httplabels.routes(
            spec.labels
        )
        return spec.name in self._plan.replaced | self._inherited | self._unproven or has_other_routes

    def _list_predecessors(self, spec: ServiceSpec) -> list[ServiceSpec]:
        """Returns the removed databases whose data this one continues. Other programs share their volumes, and hand
        their routes to other services than their data, so they all have to return together."""
        if not _is_database(spec) or is_periodic_or_job(spec):
            return []
        sources = set(written_sources_by_path(spec).values())
        removed = (old for old in self._earlier if old.name in self._removed and _is_database(old))
        return [old for old in removed if not sources.isdisjoint(written_sources_by_path(old).values())]

    def _describe(self, spec: ServiceSpec, dependencies: frozenset[str]) -> Service:
        plan, name, config = self._plan, spec.name, spec.update_config or UpdateConfig()
        check = spec.task_template.container_spec.healthcheck
        has_check = check is not None and check.test[:1] != ["NONE"]
        has_port = spec.endpoint_spec is not None and bool(spec.endpoint_spec.ports)
        is_update = name in plan.replaced and name in plan.current and not is_periodic_or_job(spec)
        # A rollback returns to a version that is known to work, and must not bring the rejected one back. After
        # `shoal env set`, a program may exit until the user has given the database its new password.
        counts_crashes = is_update and plan.stack.is_from_file and config.failure_action != "continue"
        is_created_earlier = name in self._inherited and all(old.name != name for old in self._earlier)
        upgraded = [old for old in self._list_predecessors(spec) if _may_upgrade_files(spec, [old])]
        return Service(
            is_new=name not in plan.current or is_created_earlier,
            is_changed=name in plan.changed or name in self._inherited,
            is_inherited=name in self._inherited | self._unproven,
            is_replaced=name in plan.replaced or name in self._unproven,
            is_suspect=self._is_suspect(spec),
            is_job=is_migration(spec),
            is_scheduled=SCHEDULE in spec.labels,
            has_route=bool(httplabels.routes(spec.labels)),
            has_data=has_writable_data(mounts_of(spec)),
            may_upgrade_files=_may_upgrade_files(
                spec, [*upgraded, *(old for old in self._earlier if old.name == name)]
            ),
            upgraded_predecessors=frozenset(old.name for old in upgraded),
            has_database_image=_is_database(spec),
            failure_action="rollback" if spec.mode.is_job else config.failure_action or "pause",
            max_failure_ratio=config.max_failure_ratio,
            replicas=replicas_of(spec, plan.current.get(name)),
            starts_first=config.order == "start-first",
            has_canary=CANARY in spec.labels,
            monitor_s=(config.monitor or MONITOR_NS) / NS,
            start_period_s=check.start_period / NS if check is not None else 0.0,
            counts_crashes=counts_crashes,
            may_be_worker=not (has_check or has_port or config.monitor or httplabels.routes(spec.labels)),
            dependencies=dependencies,
        )


def _is_database(spec: ServiceSpec) -> bool:
    return repository_of(spec.task_template) in DATABASE_IMAGES


def _may_upgrade_files(spec: ServiceSpec, earlier: Sequence[ServiceSpec]) -> bool:
    """Only `start-first` together with the label states that both versions can use the files: the order alone may be a
    mistake."""
    starts_first = spec.update_config is not None and spec.update_config.order == "start-first"
    if not has_writable_data(mounts_of(spec)) or (starts_first and spec.labels.get(SHARE_LABEL) == "true"):
        return False
    image = _identify_image(spec)
    return not image or any(_identify_image(old) != image for old in earlier)


def _identify_image(spec: ServiceSpec) -> str:
    """Returns its ID or digest. Empty for a tag alone, which may stand for another image at each start."""
    task = spec.task_template
    if task.pinned_image is not None:
        return task.pinned_image.id
    return task.container_spec.image.partition("@")[2] or task.container_spec.labels.get(IMAGE_ID, "")
