"""Which services may write to the same data. The plan, the scheduler and the fault `two-writers` all ask here. Pure."""

import contextlib
from collections.abc import Iterable, Iterator
from typing import NamedTuple

from msgspec.structs import replace

from api.errors import InvalidArgument
from api.rules.labels import httplabels
from api.rules.specs import templates
from api.types.datarecords import DataRecord, Grant
from api.types.labels import SCHEDULE
from api.types.lease import is_exclusive
from api.types.mountsharing import place_of
from api.types.objects import Service, Task, TaskState
from api.types.stacks import ONE_OFF_LABEL
from api.types.swarm import ServiceSpec
from manager.data.places import Place, mounted_places, written_places
from manager.data.records import record_of
from manager.data.replicas import allows_sharing, has_declared_replicas, replicas_may_share
from manager.store.view import View


class Files(NamedTuple):
    """Two tasks on one node write to the same data if they have this in common."""

    place: str
    """With all templates expanded."""
    subpath: str


class Writer(NamedTuple):
    """A service at one of its places."""

    spec: ServiceSpec
    record: DataRecord
    place: Place


def written_files(task: Task) -> dict[Files, Place]:
    """On its node's own disk."""
    files = {}
    for place in mounted_places(task.service_name, task.labels, task.spec.container_spec.mounts):
        mount = place.mount
        if mount.read_only or not place.is_local:
            continue
        subpath = mount.volume_options.subpath if mount.volume_options is not None else ""
        with contextlib.suppress(InvalidArgument):  # the node rejects such a task
            known = templates.context_of_task(task, hostname="", architecture="", os="")
            source = templates.expand(mount.source, known, "mount")
            files[Files(place_of(replace(mount, source=source)), subpath)] = place
    return files


def may_share(one: Writer, other: Writer) -> bool:
    """For two services that have the same data: whether either has declared that both may write to it."""
    return any(
        allows_sharing(own.spec) or Grant(place=own.place.name, service=partner.spec.name) in own.record.grants
        for own, partner in ((one, other), (other, one))
    )


def was_declared_single(writer: Writer, services: Iterable[Service]) -> bool:
    """Whether a second writer is a fault. Without a file or a label, Docker's rules hold."""
    return (writer.record.is_from_file or writer.place.is_labelled) and lacks_consent_to_share(writer, services)


def lacks_consent_to_share(writer: Writer, services: Iterable[Service]) -> bool:
    """Whether no count, label or partner shows that the program can share the data."""
    spec = writer.spec
    if has_declared_replicas(spec, writer.record):
        return False
    if httplabels.HOST in spec.labels:  # web applications are made to run in several replicas
        return False
    for other in services:
        for place in written_places(other.spec):
            is_partner = place.name == writer.place.name and other.spec.name != spec.name
            if is_partner and may_share(writer, Writer(other.spec, record_of(other), place)):
                return False
    return True


def keeps_writing(service: Service) -> bool:
    """Whether it is a server. The tasks of jobs, schedules and `shoal run` end by themselves."""
    spec = service.spec
    return spec.mode.replicated is not None and SCHEDULE not in spec.labels and ONE_OFF_LABEL not in spec.labels


def exclusive_rivals(view: View, service: Service, task: Task) -> list[tuple[Task, Files]]:
    """For a pending task with `shoal.exclusive`: the tasks beside which it would be a second writer. They are the other
    replicas, also those that have no node yet, and the tasks of other services with that label."""
    if not is_exclusive(task.labels) or allows_sharing(service.spec) or not written_files(task):
        return []
    rivals = []
    for owner, other in (*_other_replicas(view, service, task), *_tasks_of_other_services(view, service, task)):
        theirs = written_files(other)
        # A volume's name can contain the node's ID.
        for files, place in written_files(replace(task, node_id=other.node_id)).items():
            if files not in theirs or not (place.is_labelled or theirs[files].is_labelled):
                continue
            own = Writer(service.spec, record_of(service), place)
            if owner.id == service.id or not may_share(own, Writer(owner.spec, record_of(owner), theirs[files])):
                rivals.append((other, files))
                break
    return rivals


def nodes_of_replicas(tasks: Iterable[Task]) -> list[str]:
    """Return a node once for each replica that it runs. Replicas on one node need not share data yet: an update that
    adds a mount must not stop one."""
    return [node_id for _, node_id in {(task.slot, task.node_id) for task in tasks if task.wanted}]


def _other_replicas(view: View, service: Service, task: Task) -> Iterator[tuple[Service, Task]]:
    tasks = view.tasks_of_service(service.id)
    if replicas_may_share(service.spec, record_of(service), nodes_of_replicas(tasks)):
        return
    has_data = any(slot.home for slot in service.slots.values())
    for other in tasks:
        # The first replicas of a service may share a node, as in Docker.
        if other.slot != task.slot and other.desired_state <= TaskState.RUNNING and (other.node_id or has_data):
            yield service, other


def _tasks_of_other_services(view: View, service: Service, task: Task) -> Iterator[tuple[Service, Task]]:
    """A task that restarts may return to its home, so that two services which run together stay available."""
    own = service.slots.get(task.slot)
    homes = set()
    if any(earlier.status.ran_at for earlier in view.tasks_of_slot(service.id, task.slot)):
        # They differ if its volumes have moved, together with those of their other users.
        homes = {task.home, own.home if own is not None else ""}
    for owner in view.all(Service):
        if owner.id != service.id and is_exclusive(owner.spec.labels):
            for other in view.tasks_of_service(owner.id):
                if other.desired_state <= TaskState.RUNNING and other.node_id and other.node_id not in homes:
                    yield owner, other
