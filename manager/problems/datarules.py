"""The rules about data that plain `docker` commands have broken: a second writer, or a change of data. Pure."""

from collections.abc import Iterator, Sequence
from typing import Final

from api.rules.wording.hints import advise_label
from api.types.labels import DISPOSABLE
from api.types.mountsharing import volumes_of_all_replicas
from api.types.objects import Service, TaskState
from api.types.overview import Problem
from api.types.volumelocations import SHARE_LABEL
from base.hostsocket import DOCKER
from manager.data import stranded
from manager.data.places import Place, describe_place, is_path, name_for_slot
from manager.data.records import record_of, stack_of, unaccepted_changes
from manager.data.replicas import has_declared_replicas
from manager.data.writers import Files, Writer, keeps_writing, may_share, was_declared_single, written_files
from manager.labels.definitions import stays_with_data, volume_policy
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
    """A file means one volume for all replicas. Only a warning, because the volume may be a cache."""
    name, record = service.spec.name, record_of(service)
    if not record.is_from_file or has_declared_replicas(service.spec, record) or not keeps_writing(service):
        return
    tasks = view.tasks_of_service(service.id)
    nodes = {task.slot: task.node_id for task in tasks if task.wanted and task.status.state is TaskState.RUNNING}
    volumes = volumes_of_all_replicas(service.spec.task_template.container_spec.mounts)
    if volumes and stays_with_data(service.spec.labels) and len(set(nodes.values())) > 1:
        names = " and ".join(sorted(map(view.node_name, set(nodes.values()))))
        problem = service_problem(
            "two-writers",
            service,
            f"The replicas of {name} write to different copies of volume {volumes[0].source}, on {names}",
            "it was deployed with one replica, and each node has its own volume",
            f"shoal scale {name}=1. If separate copies are right, put a count above 1 into the file",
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
            rivals = [(other, theirs) for other, theirs in earlier if not may_share(writer, theirs)]
            if rivals:
                other, theirs = max(rivals, key=lambda rival: _is_fault(writer, rival[1]))
                problem = _sharing_services_problem(service, other, where)
                yield problem if _is_fault(writer, theirs) else as_warning(problem)
            earlier.append((service, writer))


def _is_fault(one: Writer, other: Writer) -> bool:
    """Services that have no file in common cannot declare their sharing in one, so only a label makes it a fault."""
    is_one_stack = stack_of(one.spec) != "" and stack_of(one.spec) == stack_of(other.spec)
    return is_one_stack or one.place.is_guarded or other.place.is_guarded


def _sharing_replicas_problem(service: Service, where: str) -> Problem:
    name = service.spec.name
    return service_problem(
        "two-writers",
        service,
        f"Several replicas of {name} write to {where}",
        f"it was deployed with one replica, and {WHY}",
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
