"""Gives names to anonymous volumes and to those of an image's `VOLUME`. Compose passes them on to the next container,
while a swarm gives each task new ones."""

import hashlib
import json
import posixpath
import re
from collections.abc import Collection, Iterable, Iterator, Mapping
from functools import partial
from typing import Final

from msgspec.structs import replace

from api.errors import NotFound, ShoalError
from api.rules.labels import disposable
from api.rules.specs.specparts import image_and_build, with_container
from api.types.base import Api
from api.types.container import ContainerBrief, MountPoint
from api.types.labels import ANONYMOUS_LABEL, DISPOSABLE, VOLUMES
from api.types.mountsharing import holds_data, is_anonymous, repository_of
from api.types.swarm import Mount, ServiceSpec, VolumeOptions
from api.types.swarm_views import TaskView
from cli.swarm.common.services import tasks_of
from cli.swarm.deploy.model import IMAGE_ID, STACK, Stack, StackService, mounts_of, pinned_image, service_name
from cli.swarm.deploy.swarm import Deployed, replicas_of
from cli.swarm.deploy.translate import images
from cli.swarm.deploy.translate.lookups import ImageLookups
from cli.swarm.deploy.translate.service import with_data

UNREAD: Final = "cannot read the VOLUME paths of its image, so a new task may find them empty"
_COMPOSE: Final = "com.docker.compose"
_GENERATED_NAME: Final = re.compile(r"[0-9a-f]{64}")


class _Container(Api, kw_only=True):
    names: list[str]
    labels: dict[str, str]
    mounts: list[MountPoint]


def name_volumes(
    lookups: ImageLookups, service: StackService, current: Deployed | None, last: ServiceSpec | None
) -> Iterator[str]:
    """Changes the service's spec, whose image must be pinned. Yields notes for the user. `last`: its newest spec in
    the stack's history."""
    spec = service.spec
    if spec.mode.is_job:
        return
    declared = {_normalize_path(mount.target): mount for mount in mounts_of(spec)}
    before = current.spec if current is not None else last
    named = (
        {_normalize_path(mount.target): mount.source for mount in mounts_of(before) if is_anonymous(mount)}
        if before
        else {}
    )
    in_use = _find_volumes_in_use(lookups, current) if current is not None else {}
    paths = {*named, *(in_use or ())}
    single = not spec.mode.on_each_node and replicas_of(spec, current) <= 1
    # Only the image says whether a volume that the file lacks is its `VOLUME`, or was removed from the file.
    is_undeclared = not named.keys() <= declared.keys()
    if current is None or _may_differ(current.spec, spec) or (is_undeclared and _is_local_build(lookups, spec)):
        try:
            paths = set(map(_normalize_path, lookups.fetch_instructions(spec).volumes))
        except ShoalError as error:
            text = f"{UNREAD}: {error.message}"
            # Only a single replica gets lasting volumes, so no other service loses anything.
            if single and images.may_arrive_unread(lookups, spec, error, is_new=current is None):
                service.risks.append(text)
            else:
                yield f"{spec.name}: {text}"
        if before is not None and _is_later_tag(before, spec):
            for path in sorted(named.keys() - declared.keys() - paths):
                if not disposable.covers_path(spec.labels, path):
                    paths.add(path)
                    yield (
                        f"{spec.name}: keeps its volume at {path}, which neither the file nor the image declares any "
                        f"more. To drop it with the next image, list {path} in the label {DISPOSABLE}"
                    )
    anonymous = {path for path, mount in declared.items() if mount.type == "volume" and not mount.source}
    copied = {
        _normalize_path(secret.file.name)
        for secret in spec.task_template.container_spec.secrets
        if secret.file is not None
    }
    paths = {path for path in paths - declared.keys() - copied if holds_data(path)}
    if before is None and (paths or anonymous):
        service.risks += _warn_about_compose_volumes(lookups, spec, paths | anonymous)
    sources = {}
    for path in sorted(paths | anonymous):
        if path in named:
            sources[path] = named[path]
        elif single and in_use is not None:
            sources[path] = in_use.get(path) or _make_volume_name(spec.name, path)
            stays = "stays on its node and " if spec.labels.get(VOLUMES, "stay") == "stay" else ""
            service.plan_lines.append(f"keep {path} of {spec.name} in a volume, so it {stays}stops for each update")
        else:
            yield f"{spec.name}: each new task starts with an empty {path}. Mount a named volume there to keep its data"
    if sources:
        mounts = declared | {
            path: _as_named_volume(declared.get(path) or Mount(target=path), source, spec.labels[STACK])
            for path, source in sources.items()
        }
        service.spec = with_container(spec, replace(spec.task_template.container_spec, mounts=list(mounts.values())))
        service.spec = with_data(service)


def _warn_about_compose_volumes(lookups: ImageLookups, spec: ServiceSpec, paths: set[str]) -> Iterator[str]:
    """Only Compose's container says which anonymous volume belongs to the service."""
    stack = spec.labels[STACK]
    filters = json.dumps({"label": [f"{_COMPOSE}.project={stack}"]})
    list_containers = partial(lookups.client.get, "/containers/json", list[_Container], all=True, filters=filters)
    for container in lookups.ask_once("containers", stack, list_containers):
        if service_name(stack, container.labels.get(f"{_COMPOSE}.service", "")) == spec.name:
            for mount in container.mounts:
                if _normalize_path(mount.destination) in paths and _GENERATED_NAME.fullmatch(mount.name or ""):
                    yield (
                        f"container {container.names[0].lstrip('/')} has {mount.destination} in the anonymous volume "
                        f"{mount.name}, whose data is kept only if you mount it as an external volume before docker "
                        "compose down"
                    )


def find_abandoned(
    lookups: ImageLookups, spec: ServiceSpec, leaving: Iterable[Deployed], allowed: Collection[str] = ()
) -> Iterator[str]:
    """For a new service, after `name_volumes`: the risks if it is one of `leaving` under another name. The managers
    know only named volumes, and not those that `docker stack deploy` or an earlier release has left to the task.

    `allowed`: the volumes that the user gives up."""
    paths = {_normalize_path(mount.target) for mount in mounts_of(spec) if is_anonymous(mount)}
    if not paths:
        return
    for old in leaving:
        if old.spec.mode.is_job or old.spec.mode.on_each_node or replicas_of(old.spec, old) > 1:
            continue  # each of their tasks has started empty
        if not _may_be_renamed(old.spec, spec):
            continue
        for path, name in sorted((_find_volumes_in_use(lookups, old) or {}).items()):
            if path in paths and name not in allowed and not disposable.covers_path(old.spec.labels, path):
                yield (
                    f"would start with an empty {path}, where {old.spec.name} has the anonymous volume {name}. To keep "
                    f"the data, mount an external volume with that name at {path}"
                )


def _may_be_renamed(old: ServiceSpec, new: ServiceSpec) -> bool:
    """Unrelated images also share a path such as /data."""
    first, second = old.task_template.container_spec, new.task_template.container_spec
    has_same_command = (first.command, first.args) == (second.command, second.args)
    return has_same_command or repository_of(old.task_template) == repository_of(new.task_template)


def prefetch_volumes_in_use(lookups: ImageLookups, stack: Stack, current: Mapping[str, Deployed]) -> None:
    """What `name_volumes` needs, in two round trips for all services."""
    client = lookups.client
    specs = (service.spec for service in stack.services)
    services = [current[spec.name] for spec in specs if spec.name in current and not spec.mode.is_job]
    for reads in (
        [partial(_find_newest_task, lookups, service) for service in services],
        [partial(_find_volumes_in_use, lookups, service) for service in services],
    ):
        with client.read_ahead(reads):
            for read in reads:
                read()


def _find_newest_task(lookups: ImageLookups, current: Deployed) -> TaskView | None:
    """Of those that have run."""
    tasks = [
        task
        for task in lookups.ask_once("tasks", current.id, partial(tasks_of, lookups.client, current.id))
        if task.status.container_status and task.status.container_status.container_id
    ]
    running = [task for task in tasks if task.status.state == "running"]
    ended = [task for task in tasks if task.status.state in ("shutdown", "failed", "complete")]
    return next(reversed(running or ended), None)


def _find_volumes_in_use(lookups: ImageLookups, current: Deployed) -> dict[str, str] | None:
    """The anonymous volumes of the newest task that has run, by path. None if its node does not respond."""
    if (task := _find_newest_task(lookups, current)) is None:
        return {}
    inspect = partial(lookups.client.get, f"/containers/task/{task.id}/json", ContainerBrief)
    try:
        mounts = lookups.ask_once("container", task.id, inspect).mounts
    except NotFound:
        return {}
    except ShoalError:
        return None
    named = {
        _normalize_path(entry["Target"])
        for entry in task.spec["ContainerSpec"].get("Mounts", ())
        if entry.get("Source")
    }
    volumes = {_normalize_path(mount.destination): mount.name or "" for mount in mounts if mount.type == "volume"}
    # A placeholder in a target hides that the spec names its volume.
    return {path: name for path, name in volumes.items() if path not in named and _GENERATED_NAME.fullmatch(name)}


def _normalize_path(target: str) -> str:
    return posixpath.normpath(posixpath.join("/", target))


def _may_differ(before: ServiceSpec, spec: ServiceSpec) -> bool:
    """Whether the image's paths have to be read again. An unchanged service needs no registry."""
    targets = {mount.target for mount in mounts_of(spec)}
    unmounted = any(mount.target not in targets and not is_anonymous(mount) for mount in mounts_of(before))
    return unmounted or image_and_build(before) != image_and_build(spec)


def _is_later_tag(before: ServiceSpec, spec: ServiceSpec) -> bool:
    """Such an image may drop its `VOLUME` line, and still keep its files there. The author of a build drops that line
    to get the files that the volume hides (`checks/hiddenfiles.py`), and the managers then ask for the flag."""
    is_build = IMAGE_ID in spec.task_template.container_spec.labels
    return not is_build and repository_of(before.task_template) == repository_of(spec.task_template)


def _is_local_build(lookups: ImageLookups, spec: ServiceSpec) -> bool:
    """Whether the image is a build that can be read without a registry."""
    is_build = IMAGE_ID in spec.task_template.container_spec.labels
    return is_build and lookups.find_local_image(pinned_image(spec)) is not None


def _make_volume_name(service: str, path: str) -> str:
    """Each replica has its own."""
    word, digest = re.sub(r"[^A-Za-z0-9]+", "-", path).strip("-")[-40:], hashlib.sha256(path.encode()).hexdigest()[:6]
    return f"{service}_{word}-{digest}-{{{{.Task.Slot}}}}"


def _as_named_volume(mount: Mount, source: str, stack: str) -> Mount:
    options = mount.volume_options or VolumeOptions()
    labels = options.labels | {STACK: stack, ANONYMOUS_LABEL: mount.target}
    return replace(mount, type="volume", source=source, volume_options=replace(options, labels=labels))
