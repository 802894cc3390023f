"""Data has one writer, unless its sharing was declared. A service gives data up before another one gets it. Pure."""

from collections.abc import Iterable, Mapping

from msgspec.structs import replace

from api.rules.volumes.datamounts import is_data
from api.types.dataplan import Handover, RefusalCode
from api.types.datarecords import Grant
from api.types.labels import SCHEDULE
from api.types.mountsharing import places_overlap
from api.types.objects import Service
from api.types.swarm import ServiceSpec
from api.types.volumelocations import SHARE_LABEL
from manager.data import records
from manager.data.places import Place, describe_place, is_path, name_for_slot, replicas_of, written_places
from manager.data.plan import copies
from manager.data.plan.state import Plan, Planned
from manager.data.writers import Writer, may_share
from manager.labels.definitions import stays_with_data
from manager.spec import updatestatus


def check(plan: Plan, declared: Mapping[str, ServiceSpec], nodes: Mapping[str, set[str]]) -> None:
    """Also gives each service's record its grants.

    Args:
        declared: the services of the file.
        nodes: by service, those on which it may run.
    """
    present = {other.id: (other, _places_in_use(plan, other)) for other in plan.others}
    users: dict[str, dict[str, None]] = {}
    for other, used in present.values():
        for name in (name for _, names in used for name in names):
            users.setdefault(name, {})[other.id] = None
    stopped = _stopped_owners(plan)
    partners: dict[str, list[str]] = {}
    for spec in declared.values():
        for name in plan.identities_written_by(spec, replicas_of(spec)):
            partners.setdefault(name, []).append(spec.name)
    for service in plan.services:
        used = present[service.before.id][1] if service.before is not None and service.before.id in present else []
        had = {name for _, names in used for name in names}
        # A grant ends with its partner, unless that is of another stack and may return.
        grants = [
            grant
            for grant in service.record.grants
            if grant.service not in plan.records or plan.view.service_named(grant.service) is not None
        ]
        for place in written_places(service.spec):
            own = plan.identities_of(place.name, service.replicas)
            in_file = {partner for name in own for partner in partners.get(name, ())} - {service.name}
            grants += [Grant(place=place.name, service=partner) for partner in sorted(in_file)]
            if not service.replicas:
                continue
            is_new = not own <= had
            if is_new:
                plan.result.gained.setdefault(service.name, []).extend({*own, place.mount.source})
                if _is_newcomer(plan, service, place):
                    for other, theirs in (owner for name in sorted(own) for owner in stopped.get(name, ())):
                        grants += _Meeting(plan, service, place, other, theirs, nodes[service.name]).judge_stopped()
            # Only a new directory can lie inside another one, or around it.
            ids = present if is_new and is_path(plan.identity(place.name)) else _users_of(own, users)
            for other, used in (present[identifier] for identifier in ids):
                if other is service.before:
                    continue
                for theirs, names in used:
                    if not own.isdisjoint(names):
                        meeting = _Meeting(plan, service, place, other, theirs, nodes[service.name])
                        grants += meeting.judge(own & names, declared, is_new=is_new)
                    elif is_new and places_overlap(plan.identity(place.name), plan.identity(theirs.name)):
                        _Meeting(plan, service, place, other, theirs, nodes[service.name]).judge_nested()
        service.record = replace(service.record, grants=list(dict.fromkeys(grants)))


def _users_of(names: set[str], users: Mapping[str, Iterable[str]]) -> dict[str, None]:
    return dict.fromkeys(identifier for name in sorted(names) for identifier in users.get(name, ()))


def _places_in_use(plan: Plan, service: Service) -> list[tuple[Place, set[str]]]:
    """The places to which its tasks keep writing, each with its identities. A job ends by itself."""
    specs = [service.spec]
    status = service.update_status
    # During an unfinished update, tasks of the previous spec may run, or return.
    if service.previous_spec is not None and status is not None and status.state not in updatestatus.OVER:
        specs.append(service.previous_spec)
    running = [spec for spec in specs if replicas_of(spec) and not spec.mode.is_job]
    return [
        (place, plan.identities_of(place.name, replicas_of(spec))) for spec in running for place in written_places(spec)
    ]


class _Meeting:
    """A service of the deployment, and a present one that writes to its data."""

    def __init__(
        self, plan: Plan, service: Planned, place: Place, other: Service, theirs: Place, nodes: set[str]
    ) -> None:
        self._plan, self._service, self._place, self._other, self._theirs = plan, service, place, other, theirs
        self._name, self._where = other.spec.name, describe_place(name_for_slot(place.name, 1))
        self._is_granted = may_share(
            Writer(service.spec, service.record, place), Writer(other.spec, records.record_of(other), theirs)
        )
        tasks = plan.view.tasks_of_service(other.id)
        self._meets = any(task.wanted and task.node_id in nodes for task in tasks)
        if not replicas_of(other.spec):
            self._meets |= not nodes.isdisjoint(plan.homes_of(other, 1))

    def judge(self, shared: set[str], declared: Mapping[str, ServiceSpec], *, is_new: bool) -> list[Grant]:
        """Returns the grant that the two get beyond those of their file."""
        plan, name, request = self._plan, self._name, self._plan.request
        grant = Grant(place=self._place.name, service=name)
        after = plan.spec_after(self._other)
        if after is None and name not in request.removed:
            # A grant may be from a file in which only one of them had replicas.
            if is_new or (self._meets and not self._is_granted):
                self._refuse_leftover(self._where)
        elif after is None or not self._keeps_writing(after, shared):
            if is_new or after is None:
                self._hand_over(after)
        elif is_new and name in declared:
            if not request.is_rollback and not self._keeps_writing(declared[name], shared):
                key = name.removeprefix(f"{plan.stack}_")
                self._refuse(
                    f"takes over {self._where} from {name}, which still writes to it. Also pass --service {key}"
                )
        elif is_new and not self._is_granted and self._judge_stranger():
            return [grant]
        return []

    def judge_stopped(self) -> list[Grant]:
        """The other one is at scale 0. Within a stack that is how a service gives its data up."""
        is_same_stack = records.stack_of(self._other.spec) == records.stack_of(self._service.spec)
        if is_same_stack or self._is_granted or not self._judge_stranger():
            return []
        return [Grant(place=self._place.name, service=self._name)]

    def judge_nested(self) -> None:
        """One of the two directories contains the other."""
        if self._name in self._plan.request.removed:
            self._hand_over(None)
        elif self._name in self._plan.request.leaving and self._meets:
            self._refuse_leftover(describe_place(self._theirs.name))

    def _refuse_leftover(self, where: str) -> None:
        text = f"{self._name} is not in the file, and still writes to {where}"
        self._refuse(f"{text}. Deploy with --prune, or run docker service rm {self._name}")

    def _keeps_writing(self, spec: ServiceSpec, shared: set[str]) -> bool:
        replicas = replicas_of(spec, replicas_of(self._other.spec))
        return replicas > 0 and shared <= self._plan.identities_written_by(spec, replicas)

    def _hand_over(self, after: ServiceSpec | None) -> None:
        plan, source = self._plan, self._theirs.mount.source
        # The other replicas keep a template. The scheduler makes a task wait for one that is scaled away.
        still_writes = after is not None and any(place.mount.source == source for place in written_places(after))
        sources = [] if still_writes and after is not None and replicas_of(after) else [source]
        handover = Handover(giver=self._name, taker=self._service.name, place=self._where, sources=sources)
        plan.result.handovers.append(handover)
        plan.result.gained.setdefault(self._service.name, []).append(source)

    def _judge_stranger(self) -> bool:
        """For a service of another stack, or of a profile that is not enabled. Returns whether both may write."""
        service, name, stack = self._service, self._name, records.stack_of(self._other.spec)
        request, place = self._plan.request, self._place
        if request.is_restore or (place.is_local and not is_data(place.mount, service.record.ignored_paths)):
            return True
        if self._meets:
            consent = f'give this service the label {SHARE_LABEL}: "true" in the file'
            if request.is_rollback or request.counts:  # these have no file
                consent = f"run docker service update --label-add {SHARE_LABEL}=true {name}"
            remedies = [f"If it only reads {place.target}, mount that with :ro"]
            if stack not in ("", records.stack_of(service.spec)):
                remedies.append("For data of its own, mount another path, or a volume without a fixed name")
                remedies.append(f"To update that service, use the stack name {stack}")
            remedies.append(f"To replace that service, first run docker service rm {name}")
            remedies.append(f"If both may write at once, {consent}")
            self._refuse(f"writes to {self._where}, which {name} uses too", *remedies)
        return False

    def _refuse(self, text: str, *remedies: str) -> None:
        self._plan.refuse(self._service, RefusalCode.SECOND_WRITER, text, *remedies)


def _stopped_owners(plan: Plan) -> dict[str, list[tuple[Service, Place]]]:
    """Return the services at scale 0 by the identities of their data, which they own at any count."""
    owners: dict[str, list[tuple[Service, Place]]] = {}
    for other in plan.others:
        spec = other.spec
        policy = spec.task_template.restart_policy
        # A service that is started for each run has no replicas in between, and is no server.
        is_periodic = SCHEDULE in spec.labels or (policy is not None and policy.condition == "none")
        if not replicas_of(spec) and stays_with_data(spec.labels) and not is_periodic:
            for place in written_places(spec):
                for name in plan.identities_of(place.name, len(other.slots)):
                    owners.setdefault(name, []).append((other, place))
    return owners


def _is_newcomer(plan: Plan, service: Planned, place: Place) -> bool:
    """Return whether the stack has not had this data. Stacks that both have had it may take turns, at scale 0."""
    others = set(plan.owners_of(place.name)) - {service.name}
    has_run_beside = any(_has_run(plan, name) for name in others)
    return not has_run_beside and not copies.has_run_with(service, name_for_slot(place.name, 1))


def _has_run(plan: Plan, name: str) -> bool:
    """A service that has been removed counts as having run."""
    service = plan.view.service_named(name)
    return service is None or bool(plan.homes_of(service, 1))
