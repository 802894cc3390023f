"""The temporary service of a one-off task. Pure."""

from collections.abc import Collection, Sequence
from typing import Final

import msgspec
from msgspec.structs import replace

from api.rules.labels import runoptions, secretenv
from api.types.swarm import (
    HealthCheck,
    Mount,
    Placement,
    ReplicatedService,
    RestartPolicy,
    ServiceMode,
    ServiceSpec,
)
from api.types.volumelocations import LOCATION_LABEL
from cli.swarm.deploy.model import ONE_OFF, STACK

NAME_MAX: Final = 63


class Overrides(msgspec.Struct, frozen=True, kw_only=True):
    """None or empty: as in the service."""

    image: str = ""
    args: Sequence[str] = ()
    entrypoint: str | None = None
    env: Sequence[str] = ()
    user: str | None = None
    workdir: str | None = None
    tty: bool = False
    is_detached: bool = False
    """No client attaches, so it starts at once and has no input."""
    read_only: Collection[str] = ()
    """The paths in the container whose mounts become read-only."""
    copies: Sequence[Mount] = ()
    """Further mounts."""
    node_of_copies: str = ""


def make_one_off_spec(service: ServiceSpec, overrides: Overrides, suffix: str, node_id: str) -> ServiceSpec:
    """It has no ports, aliases or labels by which requests would reach it, and is never restarted.

    `node_id`: where the service has its volumes and its image; empty for any node that fits.
    """
    task, container = service.task_template, service.task_template.container_spec
    command, args = container.command, list(overrides.args or container.args)
    if overrides.entrypoint is not None:
        words = [*filter(None, [overrides.entrypoint]), *overrides.args]
        command, args = words[:1], words[1:]
    variables = {variable.partition("=")[0]: variable for variable in (*container.env, *overrides.env)}
    own = {ONE_OFF: "True"} | {name: value for name, value in service.labels.items() if name == STACK}
    mounts = [
        replace(mount, read_only=True) if mount.target in overrides.read_only else mount for mount in container.mounts
    ]
    placement = Placement(constraints=[f"node.id=={node_id}"]) if node_id else task.placement
    if overrides.node_of_copies and not node_id:  # the service's own rules still decide whether that node fits
        placement = placement or Placement()
        placement = replace(placement, constraints=[*placement.constraints, f"node.id=={overrides.node_of_copies}"])
    container = replace(
        container,
        image=overrides.image or container.image,
        command=command,
        args=args,
        env=list(variables.values()),
        user=container.user if overrides.user is None else overrides.user,
        dir=container.dir if overrides.workdir is None else overrides.workdir,
        mounts=[*mounts, *overrides.copies],
        labels=own,
        healthcheck=HealthCheck(test=["NONE"]),
        tty=overrides.tty,
        open_stdin=not overrides.is_detached,
        wait_for_attach=not overrides.is_detached,
    )
    task = replace(
        task,
        container_spec=container,
        restart_policy=RestartPolicy(condition="none"),
        resources=replace(task.resources, reservations=None) if task.resources is not None else None,
        placement=placement,
        networks=[replace(attachment, aliases=[]) for attachment in task.networks],
    )
    overridden = {secretenv.PREFIX + variable.partition("=")[0] for variable in overrides.env}
    inherited = {
        name: value
        for name, value in service.labels.items()
        if name.startswith((runoptions.PREFIX, secretenv.PREFIX)) and name not in overridden
    }
    if not node_id and LOCATION_LABEL in service.labels:
        inherited[LOCATION_LABEL] = service.labels[LOCATION_LABEL]
    ending = f"-run-{suffix}"
    return ServiceSpec(
        name=service.name[: NAME_MAX - len(ending)] + ending,
        labels=own | inherited,
        task_template=task,
        mode=ServiceMode(replicated=ReplicatedService(replicas=1)),
    )
