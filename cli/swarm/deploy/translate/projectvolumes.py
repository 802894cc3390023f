"""Decides which directories of a project are volumes of its stack. Pure.

A node cannot mount a directory of another machine. If the directory has no files, a volume loses nothing. The volume's
name follows from the path within the project, so every machine finds it again, and no record is needed.
"""

import hashlib
import posixpath
import re
import shlex
from collections.abc import Iterator, Mapping
from pathlib import PurePosixPath
from typing import Any, Final, NamedTuple

from api.rules.volumes.volumeowner import parse_owner
from api.types.labels import CREATE_SUBPATH_LABEL, OWNER_LABEL
from api.types.swarm import Mount, ServiceSpec, TmpfsOptions, VolumeOptions
from cli.swarm.deploy.model import STACK, PathState, ProjectPaths, Workstation, mounts_of, service_name
from cli.swarm.deploy.swarm import replicas_of

_WITHOUT_FILES: Final = (PathState.MISSING, PathState.EMPTY)
_DIRECTORIES: Final = (*_WITHOUT_FILES, PathState.FILLED)
SLUG_MAX: Final = 60


class Use(NamedTuple):
    """A bind mount of a project's directory, as the file has it."""

    service: str
    source: str
    path: PurePosixPath
    """Relative to the project's directory."""
    target: str
    is_writable: bool
    state: PathState
    may_create: bool
    """Compose would create the directory if it is missing."""
    is_new: bool
    """The service does not exist yet."""
    present: str
    """What the present service has at the target: the type of a mount, `project` for one of these volumes, `file` for
    a copy, or nothing."""
    user: str
    """The service's `user`, if it has one."""

    @property
    def has_own_files(self) -> bool:
        """Whether the present service has the files of a real directory there, which no volume may replace."""
        return self.present in ("bind", "file")

    @property
    def shown_path(self) -> str:
        return _show(self.path)


def volume_name(stack: str, path: PurePosixPath) -> str:
    """The digest keeps `./a/b` apart from `./a-b`, and `./data` from the file's own volume `data`."""
    slug = re.sub(r"[^A-Za-z0-9]+", "-", str(path)).strip("-")[-SLUG_MAX:] or "directory"
    digest = hashlib.sha256(str(path).encode(errors="surrogateescape")).hexdigest()[:6]
    return f"{stack}_{slug}-{digest}"


class ProjectVolumes:
    """Those of one stack. The swarm is asked only about directories that no present service mounts yet."""

    def __init__(self, stack: str, config: Mapping[str, Any], workstation: Workstation) -> None:
        self._stack = stack
        self._workstation = workstation
        self._paths = workstation.paths
        self._uses = {(use.service, use.target): use for use in _find_uses(stack, config, workstation)}
        in_file = {service_name(stack, key) for key in config.get("services") or {}}
        self._absent = [spec for name, spec in self._paths.present.items() if name not in in_file]
        """The present services that the file lacks now, such as those of a profile that is not enabled."""
        self._mounted = {mount.source for spec in self._paths.present.values() for mount in mounts_of(spec)}
        self._existing = self._find_existing_roots()
        self._roots = set(self._existing)
        """The directories that are volumes. Those within one are its subpaths."""
        for use in sorted(self._uses.values(), key=lambda use: len(use.path.parts)):
            if use.is_writable and self._find_root(use) is None and self._is_refused(use) and not self.objection(use):
                self._roots.add(use.path)

    def use_at(self, service: str, target: str) -> Use | None:
        return self._uses.get((service, target))

    def _find_existing_roots(self) -> set[PurePosixPath]:
        roots: set[PurePosixPath] = set()
        for use in self._uses.values():
            names = {volume_name(self._stack, path): path for path in (use.path, *use.path.parents)}
            found = names.keys() & self._mounted
            if not use.present or (use.present == "project" and not found):
                found |= names.keys() & self._paths.list_volumes()
            roots.update(names[name] for name in found)
            roots.update(self._find_inner_roots(use))
        return roots

    def _find_inner_roots(self, use: Use) -> Iterator[PurePosixPath]:
        """Those that the present service has below the target. The file may no longer name them."""
        spec = self._paths.present.get(use.service)
        if spec is None:
            return
        for mount in mounts_of(spec):
            if PurePosixPath(mount.target).is_relative_to(use.target):
                path = use.path / PurePosixPath(mount.target).relative_to(use.target)
                if mount.source == volume_name(self._stack, path):
                    yield path

    def _find_root(self, use: Use) -> PurePosixPath | None:
        if use.has_own_files:
            return None
        return next(
            (path for path in (use.path, *use.path.parents) if path in self._roots and _contains(path, use.path)), None
        )

    def _is_refused(self, use: Use) -> bool:
        """Whether the directory has nothing to copy, and the nodes cannot mount it."""
        return use.state in _WITHOUT_FILES and not self._workstation.is_manager

    def objection(self, use: Use) -> str:
        """Returns why a directory without files must not become a volume, or an empty directory."""
        if use.state is PathState.MISSING and not use.may_create:
            return "its mount does not set bind.create_host_path. Set that, or create the directory"
        # The managers refuse a change from one of these volumes to another, and say how to copy the data.
        is_changed = use.is_writable and use.present == "project"
        if use.present not in ("", "tmpfs") and not is_changed:
            return "the running service has files there"
        for other in self._uses.values():
            if other.has_own_files and (other.is_writable or use.is_writable) and _overlap(use, other):
                return f"the running service {other.service} has files in {other.shown_path}"
        for spec in self._absent:
            if any(mount.type == "bind" and _may_overlap(mount.source, use.path) for mount in mounts_of(spec)):
                return f"the running service {spec.name} may have files there"
        if use.is_writable and not use.is_new and not is_changed:
            return "only a new service gets a volume in its place. Use a named volume"
        if use.present == "tmpfs" and not use.is_writable:
            return ""  # the deployment that created the empty directory has checked the rest
        containers = self._paths.find_compose_containers()
        if containers is None:
            return "the manager needs an upgrade to check that no node has its data"
        if containers.nodes:
            nodes = " and ".join(containers.nodes)
            return (
                f"its data may be on {nodes}, which has containers of the Compose project {self._stack}. To keep that "
                "data, mount the directory by its absolute path on that node. If you only remove the containers, the "
                "service starts empty"
            )
        return ""

    def as_volume(self, use: Use) -> Mount | None:
        root = self._find_root(use)
        if root is None:
            return None
        subpath = "" if root == use.path else str(use.path.relative_to(root))
        return self._make_mount(root, subpath, use.target, is_writable=use.is_writable)

    def as_empty_directory(self, use: Use) -> Mount | None:
        """For a read-only path that is not copied. Unlike a volume, it does not bind the service to a node."""
        is_dropped = self._workstation.drops_unsupported and not any(self.list_inner_volumes(use))
        if use.present != "tmpfs" and (self._workstation.is_manager or is_dropped):
            return None  # it is a bind mount, or the user has asked to leave it out
        if use.is_writable or use.state not in _WITHOUT_FILES or self.objection(use):
            return None
        writers = (other for other in self._uses.values() if other.is_writable and _overlap(use, other))
        if any(self._find_root(writer) is None for writer in writers):
            return None  # it would not show what they write
        return Mount(type="tmpfs", target=use.target, read_only=True, tmpfs_options=TmpfsOptions(mode=0o755))

    def list_inner_volumes(self, use: Use) -> Iterator[Mount]:
        """A directory shows the files of those within it, also if they have volumes of their own."""
        for root in sorted(self._roots):
            if root != use.path and _contains(use.path, root) and not use.has_own_files:
                target = posixpath.join(use.target, root.relative_to(use.path))
                yield self._make_mount(root, "", target, is_writable=use.is_writable)

    def _make_mount(self, root: PurePosixPath, subpath: str, target: str, *, is_writable: bool) -> Mount:
        """A bind mount hides the image's files, so the volume does not get them either."""
        labels = {STACK: self._stack} | ({CREATE_SUBPATH_LABEL: "true"} if subpath else {})
        if owner := self._find_owner(root):
            labels[OWNER_LABEL] = owner
        options = VolumeOptions(no_copy=True, subpath=subpath, labels=labels)
        name = volume_name(self._stack, root)
        return Mount(source=name, target=target, read_only=not is_writable, volume_options=options)

    def _find_owner(self, root: PurePosixPath) -> str:
        """Returns the value of `OWNER_LABEL`, or nothing for root. Git keeps no owner, so the services' user counts."""
        if root in self._existing:  # another label would replace the tasks, and not change the volume
            mounts = [mount for spec in self._paths.present.values() for mount in mounts_of(spec)]
            options = [mount.volume_options for mount in mounts if mount.source == volume_name(self._stack, root)]
            return next((found.labels.get(OWNER_LABEL, "") for found in options if found is not None), "")
        users = sorted({use.user for use in self._uses.values() if use.user and self._find_root(use) == root})
        owners = list(filter(None, map(parse_owner, users)))
        if len(owners) < len(users) or len({uid for uid, _ in owners}) != 1 or max(owners) == (0, 0):
            return ""
        uid, gid = max(owners)
        return f"{uid}:{gid}"

    def describe_change(self, use: Use) -> Iterator[str]:
        """The line of the plan for a directory that its service gets as a volume now."""
        root = self._find_root(use)
        if root is not None and (use.present != "project" or volume_name(self._stack, root) not in self._mounted):
            state = "which exists" if root in self._existing else "which starts empty"
            if root not in self._existing and (owner := self._find_owner(root)):
                state += f" and belongs to {owner}"
            yield f"keep {_show(root)} in the volume {volume_name(self._stack, root)}, {state}"

    def find_warnings(self, use: Use) -> Iterator[str]:
        root = self._find_root(use)
        if root is None:
            return
        if use.state is PathState.FILLED:
            text = (
                f"{use.shown_path}: its files on this machine are not used, because the stack keeps that directory in "
                f"the volume {volume_name(self._stack, root)}"
            )
            if (command := self._format_copy_command(use)) is not None:
                text += f". Only if they should overwrite the files in that volume, run {command}"
            yield text
        if root not in self._existing and (containers := self._paths.find_compose_containers()) and containers.silent:
            silent = " and ".join(containers.silent)
            yield f"{_show(root)}: {silent} did not respond, and may have this directory's data from Compose"

    def _format_copy_command(self, use: Use) -> str | None:
        """Through a service that may write there. All writers stop meanwhile, because one may be a database."""
        for writer in self._uses.values():
            if writer.is_writable and _contains(writer.path, use.path) and self._find_root(writer) is not None:
                target = posixpath.normpath(posixpath.join(writer.target, use.path.relative_to(writer.path)))
                pack = shlex.join(["tar", "-c", "-C", use.source, "."])
                options = ["--user", "root", "--entrypoint", "tar"]
                unpack = shlex.join(["shoal", "run", *options, writer.service, "--", "-x", "-C", target])
                counts = self._count_writers(use)
                if not counts:
                    return f"{pack} | {unpack}"
                stop = " ".join(f"{name}=0" for name in counts)
                start = " ".join(f"{name}={count}" for name, count in counts.items())
                return f"shoal scale {stop} && {pack} | {unpack} && shoal scale {start}"
        return None

    def _count_writers(self, use: Use) -> dict[str, int]:
        """Returns the replicas of the services that write to the directory, if they can be scaled."""
        names = sorted({other.service for other in self._uses.values() if other.is_writable and _overlap(use, other)})
        specs = [self._paths.present.get(name, ServiceSpec(name=name)) for name in names]
        scalable = [spec for spec in specs if not spec.mode.is_job and not spec.mode.on_each_node]
        return {spec.name: count for spec in scalable if (count := replicas_of(spec, None))}


def _find_uses(stack: str, config: Mapping[str, Any], workstation: Workstation) -> Iterator[Use]:
    paths = workstation.paths
    for key, service in (config.get("services") or {}).items():
        name = service_name(stack, key)
        for entry in service.get("volumes") or []:
            source, target = str(entry.get("source") or ""), str(entry.get("target") or "")
            if entry.get("type") != "bind" or not (relative := paths.name_of(source)):
                continue
            if (state := paths.state_of(source)) not in _DIRECTORIES:
                continue
            # Compose leaves out `create_host_path: true`, and writes `bind` only for the short syntax or other options.
            options = entry.get("bind") or {}
            yield Use(
                service=name,
                source=source,
                path=PurePosixPath(relative),
                target=target,
                is_writable=entry.get("read_only") not in (True, "true"),
                state=state,
                may_create=options.get("create_host_path", entry.get("bind") is not None) in (True, "true"),
                is_new=name not in paths.present,
                present=_find_present_mount(paths, stack, name, target),
                user=str(service.get("user") or ""),
            )


def _find_present_mount(paths: ProjectPaths, stack: str, service: str, target: str) -> str:
    spec: ServiceSpec | None = paths.present.get(service)
    if spec is None:
        return ""
    container, target = spec.task_template.container_spec, posixpath.normpath(target)
    files = [*(secret.file for secret in container.secrets), *(config.file for config in container.configs)]
    if any(file is not None and posixpath.normpath(file.name) == target for file in files):
        return "file"
    mount = next((mount for mount in container.mounts if posixpath.normpath(mount.target) == target), None)
    if mount is None:
        return ""
    return "project" if re.fullmatch(rf"{re.escape(stack)}_[A-Za-z0-9-]+-[0-9a-f]{{6}}", mount.source) else mount.type


def _contains(outer: PurePosixPath, inner: PurePosixPath) -> bool:
    """`..` is no directory within another one."""
    return inner.is_relative_to(outer) and ".." not in inner.relative_to(outer).parts


def _overlap(one: Use, other: Use) -> bool:
    return _contains(one.path, other.path) or _contains(other.path, one.path)


def _may_overlap(source: str, path: PurePosixPath) -> bool:
    """The other checkout's directory is not known, so any bind mount through the path's first name counts."""
    first = next((name for name in path.parts if name != ".."), "")
    return first in PurePosixPath(source).parts


def _show(path: PurePosixPath) -> str:
    return str(path) if path.parts[:1] in ((), ("..",)) else f"./{path}"
