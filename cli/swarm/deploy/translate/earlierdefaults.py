"""A running service keeps its file modes, placement and update order until its file asks for others.

Release 0.2.0 gave copied files fixed modes, and did not keep a service on its node for a directory or an anonymous
volume. Later releases do, for new services. Applied to a running one, that would restart it and end its failover.
"""

from __future__ import annotations

import contextlib
import copy
from collections.abc import Callable, Iterator, Mapping
from typing import Final, TypeVar

from msgspec.structs import replace

from api.errors import ShoalError
from api.rules import runoptions
from api.rules.specform import normal_task
from api.rules.specparts import with_container
from api.types.labels import VOLUMES
from api.types.mountsharing import is_anonymous, is_persistent
from api.types.swarm import DIRECTORY, ConfigReference, FileTarget, Mount, SecretReference, ServiceSpec
from cli.swarm.deploy.model import StackService, mounts_of
from cli.swarm.deploy.swarm import Deployed, replicas_of
from cli.swarm.deploy.translate import anonymous
from cli.swarm.deploy.translate.lookups import ImageLookups

Reference = TypeVar("Reference", SecretReference, ConfigReference)

EARLIER_PLACEMENT: Final = "com.docker.stack.placement"
"""On a service whose `shoal.volumes=prefer` comes from here, and not from its file."""
FAILS_OVER: Final = (
    "keeps its failover, so it can start on another node without the data of its directories and anonymous volumes. "
    f"To keep it with its data, set the label {VOLUMES}: stay. For shared or disposable data, set {VOLUMES}: prefer"
)
NOT_KEPT: Final = (
    "keeps its placement and update order, so each new task starts with empty anonymous volumes. To keep their data, "
    f"set the label {VOLUMES}: stay, which ends its failover. For disposable data, mount a tmpfs"
)


def file_modes(service: StackService, current: Deployed | None) -> Iterator[str]:
    """Changes the service's spec, and yields notes. With `--force-recreate`, the project's modes apply."""
    if current is None or service.force:
        return
    task, was = service.spec.task_template, current.spec.task_template.container_spec
    stored = [reference.file for reference in was.secrets] + [reference.file for reference in was.configs]
    before = {file.name: file for file in stored if file is not None and file.name in service.copied_files}
    container = replace(
        task.container_spec,
        secrets=[_with_mode(reference, before) for reference in task.container_spec.secrets],
        configs=[_with_mode(reference, before) for reference in task.container_spec.configs],
    )
    # Only a secret is a file that not all users of this machine can read.
    for wanted, old in zip(task.container_spec.secrets, container.secrets, strict=True):
        if wanted != old and old.file is not None:
            yield (
                f"{service.spec.name}: {old.file.name} stays readable for all users of the container. To give it the "
                "owner and mode of the project's file, pass --force-recreate"
            )
    service.spec = with_container(service.spec, container)


def _with_mode(reference: Reference, before: dict[str, FileTarget]) -> Reference:
    file = reference.file
    if file is None or file.mode == DIRECTORY or file.name not in before:
        return reference
    # A file that has become executable, or no longer is, asks for another mode.
    fixed = FileTarget(name=file.name, uid="0", gid="0", mode=0o555 if file.mode & 0o100 else 0o444)
    return replace(reference, file=fixed) if before[file.name] == fixed else reference


@contextlib.contextmanager
def container_labels(service: StackService, current: Deployed | None) -> Iterator[None]:
    """Around the last changes of the service's spec. A `shoal.*` label under `labels` acts as a label of the service,
    so its copy on the containers changes only when something else replaces them."""
    if current is None:
        yield
        return
    wanted, before = _container_labels(service.spec), _container_labels(current.spec)
    copies = {name: value for name, value in before.items() if name.startswith("shoal.")}
    # The managers report a copy whose label the service no longer has, so that one has to go.
    if copies.keys() <= service.spec.labels.keys():
        others = {name: value for name, value in wanted.items() if not name.startswith("shoal.")}
        _set_container_labels(service, others | copies)
    yield
    if _replaces_tasks(service, current.spec):
        _set_container_labels(service, wanted)


def _container_labels(spec: ServiceSpec) -> dict[str, str]:
    return spec.task_template.container_spec.labels


def _set_container_labels(service: StackService, labels: dict[str, str]) -> None:
    container = replace(service.spec.task_template.container_spec, labels=labels)
    service.spec = with_container(service.spec, container)


def name_anonymous_volumes(
    lookups: ImageLookups,
    service: StackService,
    current: Deployed | None,
    last: Callable[[], Mapping[str, ServiceSpec]],
) -> list[str]:
    """`anonymous.name_volumes`, unless that would take its failover or its update order from a running service. Changes
    the service's spec, and returns notes. `last`: by name, the newest specs in the stack's history."""
    if current is None:
        return list(anonymous.name_volumes(lookups, service, current, last().get(service.spec.name)))
    trial = copy.deepcopy(service)
    notes = list(anonymous.name_volumes(lookups, trial, current, None))
    # A failed look-up adds no mount, like an image without volumes. It must be reported whichever spec is chosen below.
    service.risks = trial.risks
    unread = [note for note in notes if anonymous.UNREAD in note]
    adopted = {mount.target for mount in mounts_of(trial.spec) if mount not in mounts_of(service.spec)}
    # A client that drops the mount drops this label too, so a service that has it needs no look at the history.
    earlier = last().get(service.spec.name) if adopted and EARLIER_PLACEMENT not in current.spec.labels else None
    # An older client has dropped the mount, so the managers must compare the present volume with the recorded one.
    if earlier is not None and any(is_anonymous(mount) and mount.target in adopted for mount in mounts_of(earlier)):
        _adopt_trial_spec(service, trial)
        return notes
    if not _had_failover(service, current.spec):
        has_same_policy = service.spec.labels.get(VOLUMES) == current.spec.labels.get(VOLUMES)
        if adopted and has_same_policy and not _replaces_tasks(service, current.spec):
            return unread  # the deployment that next replaces its task keeps those volumes
        _adopt_trial_spec(service, trial)
        return notes
    if not (adopted or service.directories):
        return notes
    if adopted and _is_new_data(lookups, adopted, current):
        _adopt_trial_spec(service, trial)
        return notes
    labels = {name: value for name, value in service.spec.labels.items() if name != VOLUMES}
    config = current.spec.update_config
    overlaps = config is not None and config.order == "start-first"
    if EARLIER_PLACEMENT not in current.spec.labels and (overlaps or not _replaces_tasks(service, current.spec)):
        service.spec = replace(service.spec, labels=labels)
        return [*unread, f"{service.spec.name}: {NOT_KEPT if adopted else FAILS_OVER}"]
    # Its new task stays with the data while that node is available.
    service.spec = replace(trial.spec, labels=labels | {VOLUMES: "prefer", EARLIER_PLACEMENT: "kept"})
    return [*unread, f"{service.spec.name}: {FAILS_OVER}"]


def _adopt_trial_spec(service: StackService, trial: StackService) -> None:
    service.spec = trial.spec
    service.plan_lines = trial.plan_lines


def selinux_options(service: StackService, current: Deployed | None) -> None:
    """Release 0.4.0 passed `label=` options on. They have no effect, so their removal must not replace a task."""
    label = f"{runoptions.PREFIX}security-opt"
    present = current.spec.labels.get(label, "") if current is not None else ""
    others = ",".join(option for option in present.split(",") if not option.startswith("label="))
    if present and others == service.spec.labels.get(label, ""):
        service.spec = replace(service.spec, labels=service.spec.labels | {label: present})


def _had_failover(service: StackService, before: ServiceSpec) -> bool:
    """Whether `shoal deploy` has left it free to move, and the file asks for nothing else."""
    # `docker stack deploy` adds no rollback rules. A stack that comes from there is treated as a new one.
    if before.rollback_config is None or service.has_volume_policy or service.spec.mode.on_each_node:
        return False
    if VOLUMES in before.labels and EARLIER_PLACEMENT not in before.labels:
        return False
    known = {(mount.type, mount.source, mount.target) for mount in mounts_of(before)}
    known |= {("volume", "", mount.target) for mount in mounts_of(before) if mount.type == "volume"}
    written = [mount for mount in mounts_of(service.spec) if _holds_data(mount)]
    is_named = any(mount.type == "volume" and mount.source for mount in written)
    return not is_named and all((mount.type, mount.source, mount.target) in known for mount in written)


def _holds_data(mount: Mount) -> bool:
    return not mount.read_only and (is_persistent(mount) or mount.type == "volume")


def _is_new_data(lookups: ImageLookups, paths: set[str], current: Deployed) -> bool:
    """Whether the service has not run as a single replica with all these volumes."""
    try:
        known = {path.rstrip("/") for path in lookups.fetch_instructions(current.spec).volumes}
    except ShoalError:
        return False
    known |= {mount.target.rstrip("/") for mount in mounts_of(current.spec) if mount.type == "volume"}
    return not {path.rstrip("/") for path in paths} <= known or replicas_of(current.spec, current) > 1


def _replaces_tasks(service: StackService, before: ServiceSpec) -> bool:
    return service.force or _without_ids(service.spec) != _without_ids(before)


def _without_ids(spec: ServiceSpec) -> object:
    """The task template, as far as it can be compared before the swarm's objects are looked up."""
    task = normal_task(spec.task_template)
    container = replace(
        task.container_spec,
        secrets=[replace(reference, secret_id="") for reference in task.container_spec.secrets],
        configs=[replace(reference, config_id="") for reference in task.container_spec.configs],
        secret_env={},
    )
    networks = [replace(attachment, target="") for attachment in task.networks]
    return replace(task, container_spec=container, networks=networks, placement=None, force_update=0)
