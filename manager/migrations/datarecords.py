"""Makes the data record of a service that release 0.4.0 or an earlier one has stored. Pure.

Those releases inferred from specs and times who may share data. That inference runs here one last time, so the upgrade
stops no task and opens no fault, and a fault about a real second writer stays open.
"""

from collections.abc import Iterator
from typing import Final

from msgspec.structs import replace

from api.rules.labels import httplabels
from api.types.datarecords import DataRecord, Grant, RecordedMount
from api.types.lease import is_exclusive
from api.types.mountsharing import is_same_program
from api.types.objects import Service
from api.types.stacks import StackRevision
from api.types.swarm import ServiceSpec
from base.clock import NS
from manager.data import records
from manager.data.places import Place, name_for_slot, replicas_of, slots_of, written_places
from manager.labels.volumelabels import has_move_policy
from manager.store.view import View

TOGETHER_NS: Final = 2 * NS
"""Services that were created within this time counted as those of one file."""


class Migration:
    """Of the services of one view."""

    def __init__(self, view: View) -> None:
        self._view = view
        self._writers: dict[str, list[tuple[Service, Place]]] = {}
        for service in view.all(Service):
            for place in written_places(service.spec):
                for name in _place_names(service, place):
                    self._writers.setdefault(name, []).append((service, place))

    def _writers_of(self, service: Service, place: Place) -> list[tuple[Service, Place]]:
        writers = {
            (other.id, theirs.name): (other, theirs)
            for name in sorted(_place_names(service, place))
            for other, theirs in self._writers[name]
        }
        return list(writers.values())

    def record(self, service: Service) -> DataRecord | None:
        """The stored one, if there is one. None for a service without data."""
        record = records.record_of(service)
        if service.data is not None or not record.mounts:
            return service.data
        deployed = self._last_deployed(service).get(service.spec.name)
        return replace(
            record,
            mounts=[self._with_earlier_places(service, mount) for mount in record.mounts],
            grants=list(dict.fromkeys(self._derive_grants(service))),
            replicas=replicas_of(deployed) if deployed is not None else _first_replicas(service),
            replicas_share=_replicas_have_shared(service),
            is_from_file=deployed is not None,
        )

    def _last_deployed(self, service: Service) -> dict[str, ServiceSpec]:
        revision = records.last_deployment(self._view, records.stack_of(service.spec))
        return {spec.name: spec for spec in revision.services} if revision is not None else {}

    def _with_earlier_places(self, service: Service, mount: RecordedMount) -> RecordedMount:
        stack = records.stack_of(service.spec)
        revisions = [
            stack_revision
            for stack_revision in self._view.all(StackRevision)
            if stack_revision.stack == stack and stack_revision.result.is_good
        ]
        revisions.sort(key=lambda revision: revision.number, reverse=True)
        specs = [spec for revision in revisions for spec in revision.services if spec.name == service.spec.name]
        earlier = [other.place for spec in specs for other in records.mounts_of(spec) if other.target == mount.target]
        return records.continue_mount(mount, replace(mount, left=earlier))

    def _derive_grants(self, service: Service) -> Iterator[Grant]:
        for place in written_places(service.spec):
            for other, theirs in self._writers_of(service, place):
                # One of the two records is enough.
                is_earlier = (other.meta.created_at, other.id) < (service.meta.created_at, service.id)
                if is_earlier and not self._is_second_writer(service, place, other, theirs):
                    yield Grant(place=place.name, service=other.spec.name)

    def _is_second_writer(self, service: Service, place: Place, other: Service, theirs: Place) -> bool:
        """Whether 0.4.0 reported a fault, and a label protects the data or both services are of one stack."""
        one, two = service.spec, other.spec
        if place.target != theirs.target or not is_same_program(one.task_template, two.task_template):
            return False
        if any(httplabels.HOST in writer.spec.labels for writer, _ in self._writers_of(service, place)):
            return False
        own, others = ({written.name for written in written_places(spec)} for spec in (one, two))
        if own - others and others - own:
            return False  # each also has data of its own
        if service.meta.created_at - other.meta.created_at < TOGETHER_NS:
            return False
        if {one.name, two.name} <= self._last_deployed(service).keys():
            return False
        is_copy = one.task_template.container_spec.env == two.task_template.container_spec.env
        is_one_stack = records.stack_of(one) != "" and records.stack_of(one) == records.stack_of(two)
        return place.is_labelled or theirs.is_labelled or (is_copy and is_one_stack)


def _place_names(service: Service, place: Place) -> set[str]:
    return {name_for_slot(place.name, slot) for slot in slots_of(replicas_of(service.spec))}


def _first_replicas(service: Service) -> int:
    """The number of slots that were created together with the service."""
    created = [slot.created_at for slot in service.slots.values()]
    return created.count(min(created)) if created else replicas_of(service.spec)


def _replicas_have_shared(service: Service) -> bool:
    slots = service.slots.values()
    if not is_exclusive(service.spec.labels):
        # Releases up to 0.3.1 let all replicas of a service with only backups share a volume.
        return not has_move_policy(service.spec.labels) and not (slots and all(slot.upgraded for slot in slots))
    # Release 0.3.1 did not record it. Equal homes show it, unless a slot has moved: it may have come to the node while
    # the other one was waiting.
    first_homes = [
        slot.home for slot in slots if slot.home and not slot.upgraded and slot.home_since < slot.created_at + NS
    ]
    return any(slot.has_shared_node for slot in slots) or len(set(first_homes)) < len(first_homes)
