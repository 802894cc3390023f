"""Whether two specs make the same tasks. A spec is kept in its user's form: clients leave a part out, send it empty, or
send its defaults, and no task is replaced for such a difference. Pure."""

from __future__ import annotations

from msgspec.structs import replace

from api.types.swarm import BindOptions, Mount, Placement, ResourceRequirements, Resources, RestartPolicy, TaskSpec


def specs_equal(one: TaskSpec, other: TaskSpec) -> bool:
    return one == other or _written_out(one) == _written_out(other)


def _written_out(task: TaskSpec) -> TaskSpec:
    given = task.resources or ResourceRequirements()
    container = task.container_spec
    return replace(
        task,
        container_spec=replace(container, mounts=[_mount(mount) for mount in container.mounts]),
        resources=replace(given, limits=given.limits or Resources(), reservations=given.reservations or Resources()),
        restart_policy=task.restart_policy or RestartPolicy(max_attempts=0),
        placement=task.placement or Placement(),
    )


def _mount(mount: Mount) -> Mount:
    """Clients of later versions are not shown the consistency, and are shown the propagation in any case."""
    options = mount.bind_options or BindOptions()
    options = replace(options, propagation=options.propagation or "rprivate")
    return replace(mount, consistency="", bind_options=options)
