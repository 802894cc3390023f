"""How a user can finish a refused edit with the data: which files to copy where, and which services to stop. Pure."""

import posixpath
from collections.abc import Collection, Iterator
from pathlib import PurePosixPath
from typing import Final, NamedTuple

from api.types.dataplan import CopyStep, DataCopy
from api.types.datarecords import RecordedMount
from api.types.objects import Service
from manager.data.places import name_for_slot, replicas_of, slots_of
from manager.data.plan import copies
from manager.data.plan.state import Plan, Planned

_THEN: Final = "The refusal then has the commands"
_SEPARATELY: Final = f"To copy the data, first deploy this change without another node or more replicas. {_THEN}"
_BY_HAND: Final = "To make this change with the data, stop the service, copy the files on each node, and deploy again"


class Advice(NamedTuple):
    """For a refusal. It has neither if no command can help."""

    copy: DataCopy | None = None
    remedies: tuple[str, ...] = ()


def advise_copy(
    plan: Plan, service: Planned, earlier: RecordedMount, mount: RecordedMount, *, needs_flag: bool = False
) -> Advice:
    """The caller has checked that the destination has no files.

    Args:
        earlier: has the data.
        mount: takes its place.
        needs_flag: the deployment would not accept the destination even with files.
    """
    if plan.request.is_rollback or copies.silent_nodes(plan, name_for_slot(earlier.place, 1)):
        return Advice()
    steps = list(_list_steps(plan, service, earlier, mount))
    writers = _find_writers(plan, {name for step in steps for name in (step.source, step.destination)})
    is_ambiguous = not steps or len({(step.node_id, step.destination) for step in steps}) < len(steps)
    # No count stops a global service, and the copy would create a volume without its driver's options.
    has_global_writer = any(writer.spec.mode.replicated is None for writer in writers)
    is_ambiguous = is_ambiguous or not _is_plain_copy(plan, earlier, steps[0])
    if is_ambiguous or has_global_writer or mount.target in service.targets_with_driver:
        return Advice(remedies=(_BY_HAND,))
    # Otherwise the next deployment would be refused for that, while the services are stopped.
    is_elsewhere = not {step.node_id for step in steps} <= copies.find_allowed_nodes(plan, [service])
    if is_elsewhere or service.replicas > _count_earlier_replicas(plan, earlier):
        return Advice(remedies=(_SEPARATELY,))
    counts = {
        writer.spec.name: replicas_of(spec) for writer in writers if (spec := plan.spec_after(writer)) is not None
    }
    if writers and service.spec.mode.replicated is not None:  # a renamed service gets the count of its predecessor
        counts[service.name] = service.replicas
    stop = {writer.spec.name: replicas_of(writer.spec) for writer in writers}
    start = {name: count for name, count in counts.items() if count}
    return Advice(DataCopy(stop=stop, steps=steps, needs_flag=needs_flag, start=start))


def advise_new_volume(plan: Plan, mount: RecordedMount) -> Advice:
    """For a destination that has files. A copy would mix both, and those files may be data too."""
    if plan.request.is_rollback:
        return Advice()
    return Advice(remedies=(f"To copy the data, mount a volume with a new name at {mount.target}. {_THEN}",))


def _is_plain_copy(plan: Plan, earlier: RecordedMount, step: CopyStep) -> bool:
    """Return whether the files are known to be in the source, and neither side is within the other."""
    source, destination = PurePosixPath(step.source), PurePosixPath(step.destination)
    if source.is_relative_to(destination) or destination.is_relative_to(source):
        return False
    return step.source_path == (earlier.subpath or "") or plan.has_data(f"{step.source}/{step.source_path}")


def _count_earlier_replicas(plan: Plan, earlier: RecordedMount) -> int:
    owners = plan.owners_of(earlier.place)
    present = [replicas_of(service.spec) for name in owners if (service := plan.view.service_named(name)) is not None]
    return max([1, *present, *(plan.records[name].replicas for name in owners)])


def _list_steps(plan: Plan, service: Planned, earlier: RecordedMount, mount: RecordedMount) -> Iterator[CopyStep]:
    """If one mount is within the other, each file keeps its path in the container."""
    source_path = _path_within(earlier, mount.target)
    destination_path = _path_within(mount, earlier.target)
    replicas = max(service.replicas, service.record.replicas)
    pairs = {(name_for_slot(earlier.place, slot), name_for_slot(mount.place, slot)) for slot in slots_of(replicas)}
    sources = set()
    for source, destination in sorted(pairs):
        if source in sources:
            continue  # the first replica continues a volume that was the only one
        sources.add(source)
        for node_id in sorted(_find_nodes(plan, source)):
            yield CopyStep(
                node_id=node_id,
                node=plan.view.node_name(node_id),
                source=source,
                source_path=source_path,
                destination=destination,
                destination_path=destination_path,
            )


def _path_within(mount: RecordedMount, other_target: str) -> str:
    """Return the directory of the mount's place that has the files of both mounts. Empty for all of it."""
    other = PurePosixPath(other_target)
    below = other.relative_to(mount.target) if other.is_relative_to(mount.target) else ""
    return posixpath.normpath(posixpath.join("/", mount.subpath or "", below)).lstrip("/")


def _find_nodes(plan: Plan, place: str) -> set[str]:
    """A copy that is in use counts before one that a replica has left, or that only has the same name."""
    rows = [row for row in plan.copies_of(place) if not row.empty]
    filled = {row.node_id for row in rows}
    nodes = {row.node_id for row in rows if row.slots} or filled & copies.recorded_nodes(plan, place)
    return nodes or (filled if len(filled) == 1 else set())


def _find_writers(plan: Plan, places: Collection[str]) -> list[Service]:
    """Those that run now. A copy of files that change meanwhile may be useless."""
    writers = {writer.id: writer for place in places for writer in plan.writers.get(plan.identity(place), ())}
    return [writer for writer in writers.values() if not writer.spec.mode.is_job]
