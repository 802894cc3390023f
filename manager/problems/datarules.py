"""The rules about data that plain `docker` commands have broken: a second writer, or a change of data. Pure."""

from collections.abc import Iterator, Sequence
from typing import Final

from api.rules.volumes.datamounts import is_data
from api.rules.wording.hints import advise_label
from api.types.labels import DISPOSABLE, PREFER, VOLUMES
from api.types.objects import Service, TaskState
from api.types.overview import Problem
from api.types.volumelocations import SHARE_LABEL
from base.hostsocket import DOCKER
from manager.data import stranded
from manager.data.places import Place, describe_place, is_path, name_for_slot
from manager.data.records import record_of, stack_of, unaccepted_changes
from manager.data.replicas import allows_sharing, list_common_data
from manager.data.writers import Files, Writer, keeps_writing, may_share, was_declared_single, written_files
from manager.labels.definitions import is_replicated, stays_with_data, volume_policy
from manager.spec.checks import as_warning, service_problem
from manager.store.view import View

WHY: Final = "two servers on the same files corrupt a database"


def data_problems(view: View) -> Iterator[Problem]:
    # A leader of release 0.4.0 stores no records, and without them nothing shows what was declared.
    services = [service for service in view.all(Service) if service.data is not None]
    services.sort(key=lambda service: service.meta.created_at)
    for service in services:
        yield from _check_changed_data(service)
        yield from _check_divided_data(view, service)
        yield from _check_stranded_data(view, service)
    yield from _check_second_writers(view, [service for service in services if keeps_writing(service)])


def _check_changed_data(service: Service) -> Iterator[Problem]:
    name = service.spec.name
    for recorded, mount in unaccepted_changes(service):
        old, new = name_for_slot(recorded.place, 1), name_for_slot(mount.place, 1)
        has_left = mount.place in recorded.left
        accept = f"shoal volume adopt {name} NODE"
        if is_path(new) or not volume_policy(service.spec.labels):
            accept = f"shoal deploy {'--return-to-data' if has_left else '--allow-empty-volumes'}={new}"
        yield service_problem(
            "volume-changed",
            service,
            f"{name} has {describe_place(new)} at {mount.target}, but its data is in {describe_place(old)}",
            "it lacks what was written since the service left it" if has_left else "no deployment has checked it",
            f"mount {describe_place(old)} again. If the service has the right data: {accept}",
            part=mount.target,
        )


def _check_divided_data(view: View, service: Service) -> Iterator[Problem]:
    """A file means one copy for all replicas. Only a warning, because the data may be a cache."""
    name, record, labels = service.spec.name, record_of(service), service.spec.labels
    if not record.is_from_file or not keeps_writing(service) or is_replicated(labels) or not stays_with_data(labels):
        return
    tasks = view.tasks_of_service(service.id)
    nodes = {task.slot: task.node_id for task in tasks if task.wanted and task.status.state is TaskState.RUNNING}
    if len(set(nodes.values())) > 1 and (places := list_common_data(service.spec, record)):
        names = " and ".join(sorted(map(view.node_name, set(nodes.values()))))
        problem = service_problem(
            "two-writers",
            service,
            f"The replicas of {name} write to different copies of {describe_place(places[0].name)}, on {names}",
            "each replica lacks what the others have written",
            f"copy the files to the first replica, and run shoal scale {name}=1. If separate copies are right, "
            f"{advise_label(service.spec, DISPOSABLE, places[0].target)}. For shared storage, "
            f"{advise_label(service.spec, VOLUMES, PREFER)}",
            part="copies",
        )
        yield as_warning(problem)


def _check_stranded_data(view: View, service: Service) -> Iterator[Problem]:
    name = service.spec.name
    for number, slot, volume in stranded.iter_stranded_volumes(service):
        node = view.node_name(slot.home)
        yield service_problem(
            "volume-left",
            service,
            f"Replica {number} of {name} has left data in volume {volume} on {node}",
            "it was added with an empty volume, and the service lacks what clients wrote to it",
            f"copy what you need from it, then run on {node}: {DOCKER} volume rm {volume}. If such data may be lost, "
            f"add the label {DISPOSABLE}=true",
            part=f"stranded/{number}/{volume}/{slot.home}",
        )


def _check_second_writers(view: View, services: Sequence[Service]) -> Iterator[Problem]:
    """`services`: the oldest first."""
    writing: dict[tuple[str, Files], dict[str, tuple[Service, Place, set[int]]]] = {}
    for service in services:
        for task in view.tasks_of_service(service.id):
            if task.status.state is TaskState.RUNNING and task.wanted and not task.unreachable:
                for files, place in written_files(task).items():
                    users = writing.setdefault((task.node_id, files), {})
                    users.setdefault(service.id, (service, place, set()))[2].add(task.slot)
    for (node_id, files), users in writing.items():
        where = f"{describe_place(files.place)} on {view.node_name(node_id)}"
        earlier: list[tuple[Service, Writer]] = []
        for service, place, slots in users.values():
            writer = Writer(service.spec, record_of(service), place)
            if len(slots) > 1 and was_declared_single(writer, services):
                yield _sharing_replicas_problem(service, where)
            elif len(slots) > 1 and _lacks_label(writer):
                yield as_warning(_sharing_replicas_problem(service, where))
            rivals = [(other, theirs) for other, theirs in earlier if not _is_declared(writer, theirs)]
            if rivals:
                other, theirs = max(rivals, key=lambda rival: _is_fault(writer, rival[1]))
                problem = _sharing_services_problem(service, other, where)
                yield problem if _is_fault(writer, theirs) else as_warning(problem)
            earlier.append((service, writer))


def _lacks_label(writer: Writer) -> bool:
    """Whether a deployment would refuse these replicas today."""
    common = {place.name for place in list_common_data(writer.spec, writer.record)}
    return writer.record.is_from_file and not allows_sharing(writer.spec) and writer.place.name in common


def _is_one_stack(one: Writer, other: Writer) -> bool:
    return stack_of(one.spec) != "" and stack_of(one.spec) == stack_of(other.spec)


def _is_declared(one: Writer, other: Writer) -> bool:
    """Between stacks, only the label declares sharing. A grant merely keeps them deployable."""
    if not is_data(one.place.mount, [*one.record.ignored_paths, *other.record.ignored_paths]):
        return True
    if _is_one_stack(one, other) or not (one.record.is_from_file or other.record.is_from_file):
        return may_share(one, other)
    return allows_sharing(one.spec) or allows_sharing(other.spec)


def _is_fault(one: Writer, other: Writer) -> bool:
    """Sharing that an earlier deployment has accepted, or that no rule forbids to `docker` commands, is a warning."""
    is_forbidden = _is_one_stack(one, other) or one.place.is_labelled or other.place.is_labelled
    return is_forbidden and not may_share(one, other)


def _sharing_replicas_problem(service: Service, where: str) -> Problem:
    name = service.spec.name
    return service_problem(
        "two-writers",
        service,
        f"Several replicas of {name} write to {where}",
        f"no label says that they may, and {WHY}",
        f"shoal scale {name}=1. {_consent_hint(service)}",
        part="replicas",
    )


def _sharing_services_problem(service: Service, other: Service, where: str) -> Problem:
    name = service.spec.name
    hint = "give each service its own data"
    if stack_of(service.spec) == stack_of(other.spec):
        hint = f"after a rename, remove the old service: docker service rm {other.spec.name}"
    return service_problem(
        "two-writers",
        service,
        f"{other.spec.name} and {name} both write to {where}",
        f"no file or label says that they share it, and {WHY}",
        f"{hint}. {_consent_hint(service)}",
        part=other.id,
    )


def _consent_hint(service: Service) -> str:
    return f"If the program supports several writers, {advise_label(service.spec, SHARE_LABEL, 'true')}"
