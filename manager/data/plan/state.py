"""The facts that all steps of a plan read, and the results that they add. Pure."""

from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import NamedTuple

from msgspec.structs import replace

from api.rules.wording.hints import describe_accepted
from api.types.dataplan import DataCopy, DataPlan, DataRequest, DataService, Refusal, RefusalCode
from api.types.datarecords import DataRecord, RecordedMount
from api.types.mountsharing import repository_of
from api.types.objects import Node, Service, Task, TaskState
from api.types.stacks import ONE_OFF_LABEL
from api.types.swarm import ReplicatedService, ServiceSpec
from api.types.volumelocations import DataLocation
from api.types.volumeviews import SwarmVolume
from manager.data import records
from manager.data.places import Place, name_for_slot, places_of, replicas_of, slots_of, written_places
from manager.replication import membersets, scaling
from manager.store.view import View


class Survey(NamedTuple):
    """What the nodes have."""

    copies: Sequence[SwarmVolume] = ()
    """The volumes, without outdated copies, and the directories and `paths.subdirectories_to_survey` that have
    files."""
    silent: Collection[str] = ()
    """The nodes that have not responded."""


@dataclass(eq=False)
class Planned:
    """A service that the deployment creates or updates."""

    given: DataService
    spec: ServiceSpec
    before: Service | None
    replicas: int
    homes: list[str]
    """The node of each replica that has run with mounts, without those that stay scaled away."""
    record: DataRecord
    """The stored one at first. The steps make it the one that the deployment stores."""
    places: list[Place]
    mounts: list[RecordedMount]
    """The places that it writes to, and those that it has written and now only reads, as a record has them."""
    sets: membersets.MemberSets
    """Of a replicated service: its members' volume sets, also those that it takes over."""

    @cached_property
    def slots(self) -> Sequence[int]:
        """The numbers of its replicas. Those of members come from their sets."""
        numbers = slots_of(self.replicas)
        if not self.sets:
            return numbers
        returning = scaling.return_order(self.before or Service(id="", spec=self.spec), self.sets, ())
        return list(dict.fromkeys([*returning, *numbers]))[: len(numbers)]

    @property
    def name(self) -> str:
        return self.spec.name

    @cached_property
    def _places_by_target(self) -> dict[str, str]:
        return {mount.target: mount.place for mount in self.mounts}

    def has_mount(self, mount: RecordedMount) -> bool:
        """Return whether it has this data at this path."""
        return self._places_by_target.get(mount.target) == mount.place

    @cached_property
    def targets_with_driver(self) -> set[str]:
        options = {place.target: place.mount.volume_options for place in self.places}
        return {target for target, option in options.items() if option is not None and option.driver_config is not None}

    @cached_property
    def read_only_data(self) -> set[str]:
        """The places of `mounts` that it only reads."""
        targets = {mount.target for mount in self.mounts}
        return {place.name for place in self.places if place.mount.read_only and place.target in targets}

    @cached_property
    def earlier_places(self) -> set[str]:
        """Those of all replicas in its present spec."""
        if self.before is None:
            return set()
        numbers = self.before.slots or [1]
        return {name_for_slot(place.name, slot) for place in places_of(self.before.spec) for slot in numbers}


class Plan:
    def __init__(self, view: View, survey: Survey, stack: str, request: DataRequest) -> None:
        self.view, self.survey, self.stack, self.request = view, survey, stack, request
        self.result = DataPlan()
        self._named_places = set(request.allow_empty_volumes)
        self.others = [
            service
            for service in view.all(Service)
            if service.spec.task_template.container_spec.mounts or service.data is not None
            if ONE_OFF_LABEL not in service.spec.labels
        ]
        """The present services of all stacks that have or had data."""
        self.removed = records.removed_records(view, stack)
        self.records = self._load_records()
        """By service: those of the stack. The present services come first, and then the one that was removed last."""
        self.services = [
            self._plan_service(data_service) for data_service in (*request.services, *self._scaled_services())
        ]
        self.with_members = [service for service in self.services if service.sets]
        """Those of `services` that have members' volume sets."""
        self._by_name = {service.name: service for service in self.services}
        self._copies: dict[str, list[SwarmVolume]] = {}
        for row in survey.copies:
            self._copies.setdefault(row.name, []).append(row)

    def _load_records(self) -> dict[str, DataRecord]:
        present = [service for service in self.others if records.stack_of(service.spec) == self.stack]
        by_service = {service.spec.name: records.record_of(service) for service in present}
        by_service |= {name: row.removed for name, row in self.removed.items() if row.removed is not None}
        # Only the history knows a service that an earlier release has removed.
        for spec in self._last_specs.values():
            if self.view.service_named(spec.name) is None:
                by_service.setdefault(spec.name, records.record_of_spec(spec))
        return by_service

    def _plan_service(self, data_service: DataService) -> Planned:
        spec, before = data_service.spec, self.view.service_named(data_service.spec.name)
        # Without a count in the file, a service keeps its own.
        replicas = replicas_of(spec, replicas_of(before.spec) if before is not None else 1)
        homes = self.homes_of(before, replicas) if before is not None else []
        record = self.records.get(spec.name) or (before.data if before is not None else None) or DataRecord()
        written = self._written_mounts(spec, before, record)
        mounts = records.mounts_of(spec, [*written, *_moved_mounts(spec, written)])
        sets = membersets.find(self.view, Service(id="", spec=spec), leaving=self.request.leaving)
        return Planned(data_service, spec, before, replicas, homes, record, places_of(spec), mounts, sets)

    def _written_mounts(self, spec: ServiceSpec, before: Service | None, record: DataRecord) -> list[RecordedMount]:
        """Return the mounts at whose paths the service has written, also under an earlier name."""
        if before is None:
            renamed = [name for name in self.request.leaving if self.has_same_image(name, spec)]
            return [*record.mounts, *(mount for name in renamed for mount in self.records[name].mounts)]
        # Release 0.5.0 and `docker` commands put other read-only data at a recorded path without changing the record.
        known = {(mount.target, mount.place) for mount in (*record.mounts, *(record.accepted or ()))}
        read_only = [place for place in places_of(before.spec) if place.mount.read_only]
        replaced = {place.target for place in read_only if (place.target, place.name) not in known}
        return [mount for mount in record.mounts if mount.target not in replaced]

    def has_same_image(self, name: str, spec: ServiceSpec) -> bool:
        """Return whether the recorded service with this name has the image of the spec, in any version."""
        if name not in self.records:
            return False
        if self.records[name].image == records.image_of(spec):
            return True
        # A manager pins a local image if no registry confirms its name. Its record then has that of a build.
        earlier = self.earlier_spec(name)
        return earlier is not None and repository_of(earlier.task_template) == repository_of(spec.task_template)

    def has_same_command(self, name: str, spec: ServiceSpec) -> bool:
        if (earlier := self.earlier_spec(name)) is None:
            return False
        old, new = earlier.task_template.container_spec, spec.task_template.container_spec
        return (old.command, old.args) == (new.command, new.args)

    def is_unlabelled_build(self, name: str, spec: ServiceSpec) -> bool:
        """Return whether Shoal builds the images of the spec and of the service `name`, which has no labelled data.

        Such services are usually parts of one application, which differ in their commands.
        """
        earlier = self.earlier_spec(name)
        if earlier is None or records.image_of(earlier) or records.image_of(spec):
            return False
        return not any(place.is_labelled for place in places_of(earlier))

    def earlier_spec(self, name: str) -> ServiceSpec | None:
        """Return the spec of a present service, or else the one that the last deployment had for it."""
        present = self.view.service_named(name)
        return present.spec if present is not None else self._last_specs.get(name)

    @cached_property
    def _last_specs(self) -> dict[str, ServiceSpec]:
        last = records.last_deployment(self.view, self.stack)
        return {spec.name: spec for spec in last.services} if last is not None else {}

    def _scaled_services(self) -> Iterator[DataService]:
        for name, count in self.request.counts.items():
            service = self.view.service_named(name)
            if service is not None and service.spec.mode.replicated is not None:
                mode = replace(service.spec.mode, replicated=ReplicatedService(replicas=max(count, 0)))
                yield DataService(spec=replace(service.spec, mode=mode))

    def homes_of(self, service: Service, replicas: int) -> list[str]:
        if not service.spec.task_template.container_spec.mounts:
            return []
        slots = [slot for _, slot in sorted(service.slots.items()) if self.view.get(Node, slot.home) is not None]
        if not slots:  # a service with only bind mounts may record none
            tasks = self.view.tasks_of_service(service.id)
            return [task.node_id for task in tasks if task.status.state is TaskState.RUNNING and task.wanted]
        # A replica that was scaled away returns to its node: with this deployment, or when the service leaves scale 0.
        present = [slot.home for slot in slots if not slot.removed_at]
        absent = [slot.home for slot in slots if slot.removed_at]
        return present + absent[: max(max(replicas, 1) - len(present), 0)]

    def spec_after(self, service: Service) -> ServiceSpec | None:
        """Of a present service, with its count. None if it leaves the stack."""
        if (planned := self._by_name.get(service.spec.name)) is not None:
            has_count = replicas_of(planned.spec, -1) >= 0
            return planned.spec if has_count else replace(planned.spec, mode=service.spec.mode)
        return None if service.spec.name in self.request.leaving else service.spec

    # --- whose data it is -------------------------------------------------------------------------------------------

    @cached_property
    def _owners(self) -> dict[str, list[str]]:
        owners: dict[str, list[str]] = {}
        for name, record in self.records.items():
            for place in {name_for_slot(mount.place, 1) for mount in record.mounts}:
                owners.setdefault(place, []).append(name)
        return owners

    def last_mounts_of(self, name: str) -> list[RecordedMount]:
        """Return the recorded mounts of a service, without those at paths that it has dropped earlier."""
        mounts, spec = self.records[name].mounts, self.earlier_spec(name)
        if spec is None:
            return mounts
        targets = {place.target for place in places_of(spec)}
        return [mount for mount in mounts if mount.target in targets]

    def owners_of(self, place: str) -> list[str]:
        """Return the stack's services, present or removed, whose records have this place."""
        return self._owners.get(name_for_slot(place, 1), [])

    @cached_property
    def _removed_from_other_stacks(self) -> dict[str, tuple[DataRecord, RecordedMount]]:
        rows = sorted(self.view.all(DataLocation), key=lambda row: row.meta.version)
        removed = [row.removed for row in rows if row.removed is not None and row.stack != self.stack]
        return {name_for_slot(mount.place, 1): (record, mount) for record in removed for mount in record.mounts}

    def removed_from_other_stack(self, place: str) -> tuple[DataRecord, RecordedMount] | None:
        """Return the last record of this place that another stack has left, as after the rename of a stack."""
        return self._removed_from_other_stacks.get(name_for_slot(place, 1))

    def records_with(self, place: str) -> list[DataRecord]:
        """Return the records of the stack that have this place, or else that of a removed service of another one."""
        if owners := self.owners_of(place):
            return [self.records[name] for name in owners]
        removed = self.removed_from_other_stack(place)
        return [removed[0]] if removed is not None else []

    @cached_property
    def written_afterwards(self) -> set[str]:
        """The identities of all that the stack writes to after the deployment."""
        names = {
            name for service in self.services for name in self.identities_written_by(service.spec, service.replicas)
        }
        for other in self.others:
            if records.stack_of(other.spec) == self.stack and (spec := self.spec_after(other)) is not None:
                names |= self.identities_written_by(spec, replicas_of(spec))
        return names

    def is_given_up(self, mount: RecordedMount, replicas: int = 1) -> bool:
        """Return whether no service of the stack goes on writing to the data of one of these replicas."""
        return not self.identities_of(mount.place, replicas) <= self.written_afterwards

    @cached_property
    def _new_users(self) -> dict[str, list[tuple[Planned, str]]]:
        """By place: the services that begin to mount it, each with its path."""
        users: dict[str, list[tuple[Planned, str]]] = {}
        for service in self.services:
            for mount in service.mounts:
                if (name := name_for_slot(mount.place, 1)) not in service.earlier_places:
                    users.setdefault(name, []).append((service, mount.target))
        return users

    def is_taken_over(self, name: str, mount: RecordedMount) -> bool:
        """Return whether the program of the service `name` goes on with this data in another service, at the same path.

        The image or the path alone is not enough, because a backup tool may have either.
        """
        return any(
            self.has_same_command(name, user.spec) or self.is_unlabelled_build(name, user.spec)
            for user, target in self._new_users.get(name_for_slot(mount.place, 1), ())
            if target == mount.target and self.has_same_image(name, user.spec)
        )

    @cached_property
    def writers(self) -> dict[str, list[Service]]:
        """By identity: the present services of all stacks that write there, unless they are scaled to 0."""
        writers: dict[str, list[Service]] = {}
        for service in self.others:
            if replicas := replicas_of(service.spec):
                for identity in self.identities_written_by(service.spec, replicas):
                    writers.setdefault(identity, []).append(service)
        return writers

    @cached_property
    def written_by_jobs(self) -> set[str]:
        """The identities of all that a job writes to now. A deployment waits for it only after the plan."""
        jobs = [service for service in self.others if service.spec.mode.is_job]
        running = [job for job in jobs if any(map(_is_unfinished, self.view.tasks_of_service(job.id)))]
        return {name for job in running for name in self.identities_written_by(job.spec, 1)}

    # --- what the nodes have ----------------------------------------------------------------------------------------

    def copies_of(self, place: str) -> list[SwarmVolume]:
        return self._copies.get(place, [])

    def has_data(self, place: str) -> bool:
        return any(not row.empty for row in self.copies_of(place))

    def identity(self, place: str) -> str:
        """The same for all names of a directory: a symbolic link, or a volume with the option `bind`."""
        for _ in range(2):  # a volume's device may be a link
            place = min((row.path for row in self.copies_of(place) if row.path), default=place)
        return place

    def identities_of(self, place: str, replicas: int) -> set[str]:
        return {self.identity(name) for name in {name_for_slot(place, slot) for slot in slots_of(replicas)}}

    def identities_written_by(self, spec: ServiceSpec, replicas: int) -> set[str]:
        return {name for place in written_places(spec) for name in self.identities_of(place.name, replicas)}

    # --- results ----------------------------------------------------------------------------------------------------

    def node_names(self, nodes: Iterable[str]) -> str:
        return " and ".join(sorted(map(self.view.node_name, set(nodes))))

    def warn(self, service: Planned, text: str, *, is_standing: bool = False) -> None:
        self.result.warnings.append(f"{service.name}: {text}")
        if is_standing:
            self.result.standing.append(self.result.warnings[-1])

    def ask(self, service: Planned, text: str) -> None:
        """For a loss that the user may well intend, so that a refusal would often be needless."""
        self.warn(service, text)
        self.result.losses.append(self.result.warnings[-1])

    def refuse(self, service: Planned, code: RefusalCode, text: str, *remedies: str) -> None:
        """No flag allows this."""
        self.result.refusals.append(Refusal(code=code, text=". ".join([f"{service.name}: {text}", *remedies])))

    def is_named(self, places: Iterable[str]) -> bool:
        """Return whether a flag allows a change of one of these places."""
        return self.request.allow_empty or not self._named_places.isdisjoint(places)

    def refuse_unless_allowed(
        self,
        group: Sequence[Planned],
        text: str,
        *remedies: str,
        way_out: str = "",
        places: Sequence[str] = (),
        code: RefusalCode = RefusalCode.MISSING_DATA,
        copy: DataCopy | None = None,
    ) -> None:
        """Refuses unless the user has named one of `places`. By default these are all that the services write to.
        `way_out`: a sentence on how to keep this data. It follows `text` only in a refusal."""
        places = places or [name_for_slot(place.name, 1) for service in group for place in written_places(service.spec)]
        places = places or [name_for_slot(place.name, 1) for service in group for place in service.places]
        text = f"{', '.join(service.name for service in group)}: {text}"
        if self.is_named(places):
            self.result.warnings.append(describe_accepted(text))
        else:
            place, text = places[0] if places else "", f"{text}. {way_out}" if way_out else text
            self.result.refusals.append(Refusal(code=code, text=text, remedies=list(remedies), place=place, copy=copy))


def _moved_mounts(spec: ServiceSpec, written: Sequence[RecordedMount]) -> list[RecordedMount]:
    """Return the written data at its new paths, if the spec writes nothing. No other mount then decides its node."""
    if written_places(spec):
        return []
    names = {mount.place for mount in written}
    return [RecordedMount(target=place.target, place=place.name) for place in places_of(spec) if place.name in names]


def _is_unfinished(task: Task) -> bool:
    return task.desired_state <= TaskState.COMPLETE and not task.status.state.terminal
