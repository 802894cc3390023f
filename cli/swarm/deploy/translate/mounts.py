"""A service's `volumes`, `tmpfs` and `shm_size` as mounts, secrets and configs. Pure."""

import posixpath
from collections.abc import Iterator
from pathlib import PurePosixPath
from typing import Final

from msgspec.structs import replace

from api.types.mountsharing import holds_data
from api.types.swarm import (
    BindOptions,
    ConfigReference,
    Driver,
    FileTarget,
    Mount,
    SecretReference,
    TmpfsOptions,
    VolumeOptions,
)
from base.text import parse_byte_size
from cli.swarm.deploy.model import STACK, Copy, PathState, Workstation, mounts_of
from cli.swarm.deploy.translate.document import Section
from cli.swarm.deploy.translate.files import Files
from cli.swarm.deploy.translate.projectvolumes import ProjectVolumes, Use

NOT_ON_NODES: Final = "is on this machine, not on the swarm's nodes"
USE_VOLUME: Final = "Use a named volume"


class Mounts:
    """Those of one service."""

    def __init__(
        self,
        stack: str,
        name: str,
        document: Section,
        service: Section,
        files: Files,
        volumes: ProjectVolumes,
        workstation: Workstation,
    ) -> None:
        """`name`: the service's full name."""
        self._stack, self._document, self._files, self._workstation = stack, document, files, workstation
        self._name, self._volumes = name, volumes
        mounted = [*service.get("volumes", []), *service.get("secrets", []), *service.get("configs", [])]
        self._targets = [mount.get("target") or "" for mount in mounted] + service.get_texts("tmpfs")
        self.mounts: list[Mount] = []
        self.secrets: list[SecretReference] = []
        self.configs: list[ConfigReference] = []
        self.copied: list[FileTarget] = []
        self.project_paths: list[str] = []
        self.directories: list[str] = []
        self.external_volumes: list[str] = []
        self.plan_lines: list[str] = []
        self.warnings: list[str] = []
        kinds = {"volume": self._add_volume, "bind": self._add_bind_mount, "tmpfs": self._add_tmpfs}
        for entry in service.get_sections("volumes"):
            entry.get("consistency")  # has an effect on macOS only
            mount = Mount(
                type=entry.text("type"),
                source=entry.text("source"),
                target=entry.text("target"),
                read_only=entry.get_flag("read_only"),
            )
            if mount.type in kinds:
                kinds[mount.type](entry, mount)
            else:
                entry.refuse("type", f"services have no mounts of type {mount.type}", has_data=not mount.read_only)
        self.mounts += [_short_tmpfs(service, text) for text in service.get_texts("tmpfs")]
        if shm := service.size("shm_size"):
            self.mounts.append(Mount(type="tmpfs", target="/dev/shm", tmpfs_options=TmpfsOptions(size_bytes=shm)))

    def _add_volume(self, entry: Section, mount: Mount) -> None:
        options = entry.get_section("volume")
        _ignore_selinux(entry.get_section("bind"))
        name, labels, driver = "", options.get_pairs("labels"), None
        if mount.source:
            declared = self._document.section_of("volumes", mount.source)
            name = declared.text("name", mount.source)
            if declared.get("external"):
                self.external_volumes.append(name)
            else:
                labels |= declared.get_pairs("labels") | {STACK: self._stack}
            if "driver" in declared or "driver_opts" in declared:
                driver = Driver(name=declared.text("driver", "local"), options=declared.get_pairs("driver_opts"))
                device = driver.options.get("device", "")
                if "bind" in driver.options.get("o", "").split(",") and not self._use_path(entry, device, mount):
                    return
        settings = VolumeOptions(
            no_copy=options.get_flag("nocopy"), subpath=options.text("subpath"), labels=labels, driver_config=driver
        )
        self.mounts.append(Mount(source=name, target=mount.target, read_only=mount.read_only, volume_options=settings))

    def _add_bind_mount(self, entry: Section, mount: Mount) -> None:
        options = entry.get_section("bind")
        _ignore_selinux(options)
        recursive = options.text("recursive")
        settings = BindOptions(
            propagation=options.text("propagation"),
            create_mountpoint=options.get_flag("create_host_path", "bind" in entry),
            non_recursive=recursive == "disabled",
            read_only_non_recursive=recursive == "writable",
            read_only_force_recursive=recursive == "readonly",
        )
        use = self._volumes.use_at(self._name, mount.target)
        if use is not None and (volume := self._volumes.as_volume(use)) is not None:
            self.mounts.append(volume)
            self.plan_lines += self._volumes.describe_change(use)
            self.warnings += self._volumes.find_warnings(use)
        elif self._may_copy(mount) and (copy := self._workstation.copy_of(mount.source)) is not None:
            self._add_copied_mount(entry, mount, copy)
            return
        elif use is not None and (empty := self._volumes.as_empty_directory(use)) is not None:
            self.mounts.append(empty)
            if not any(self._volumes.list_inner_volumes(use)):
                entry.note("source", f"{use.shown_path} has no files, so the service gets an empty directory")
        elif self._use_path(entry, mount.source, mount):
            self.mounts.append(replace(mount, bind_options=settings))
            if use is not None and mount.read_only:
                self._require_mount_points(entry, use)
        if use is not None:
            self._add_inner_volumes(use)

    def _require_mount_points(self, entry: Section, use: Use) -> None:
        """The engine creates no directory in a read-only bind mount."""
        for inner in self._volumes.list_inner_volumes(use):
            path = posixpath.join(use.source, posixpath.relpath(inner.target, use.target))
            if self._workstation.paths.state_of(path) is PathState.MISSING:
                entry.refuse("source", f"create the empty directory {path}, where the volume {inner.source} is mounted")

    def _add_inner_volumes(self, use: Use) -> None:
        """The service's own mounts stay in place, as they would under Compose."""
        taken = {posixpath.normpath(target) for target in (*self._targets, *(mount.target for mount in self.mounts))}
        self.mounts += [
            mount for mount in self._volumes.list_inner_volumes(use) if posixpath.normpath(mount.target) not in taken
        ]

    def _use_path(self, entry: Section, path: str, mount: Mount) -> bool:
        """Records what a path of a host means for the placement. Returns False if it is refused."""
        if not self._workstation.is_project_path(path):
            if holds_data(path) and not mount.read_only:
                self.directories.append(path)
        elif self._workstation.is_manager:
            self.project_paths.append(posixpath.normpath(path))
        else:
            reason = self._explain_refusal(path, mount)
            entry.refuse("source", f"{path} {NOT_ON_NODES}, and {reason}", has_data=not mount.read_only)
            return False
        return True

    def _explain_refusal(self, path: str, mount: Mount) -> str:
        state = self._workstation.paths.state_of(path)
        if state in (PathState.MISSING, PathState.EMPTY):
            text = "is missing" if state is PathState.MISSING else "is empty"
            use = self._volumes.use_at(self._name, mount.target)
            objection = self._volumes.objection(use) if use is not None else ""
            return f"{text}, but {objection}" if objection else f"{text}. {USE_VOLUME}"
        if state is PathState.EMPTY_FILE:
            return "is an empty file, which a swarm cannot store. If the service only reads it, add a line break"
        if self._workstation.copy_of(path) is None:
            remedy = "COPY it into the image" if mount.read_only else f"{USE_VOLUME} for data, or the image for code"
            return f"cannot be copied, because it is too large, unreadable, or has special files. {remedy}"
        if not self._is_copy(mount):
            return "is mounted without :ro. If the service only reads it, add :ro, or pass --copy-project-mounts once"
        return "cannot be copied, because a service writes to it or mounts something below it. Deploy on the manager"

    def _is_copy(self, mount: Mount) -> bool:
        """Whether the user accepts a copy in place of the project's path."""
        return mount.read_only or self._workstation.copies_writable or self._counts_as_read_only(mount.source)

    def _counts_as_read_only(self, source: str) -> bool:
        """Whether a project's path is copied, although the file mounts it without `:ro`."""
        return self._stays_copy(source) or self._is_setting(source)

    def _is_setting(self, source: str) -> bool:
        """A text file that git tracks belongs to the project, and is no data. Many Compose files omit its `:ro`."""
        workstation = self._workstation
        if workstation.is_manager or not workstation.is_project_path(source):
            return False
        # After a deployment on the manager, a service may have written to the file there. A copy would hide that.
        name = PurePosixPath(source).name
        present = (mount for spec in workstation.paths.present.values() for mount in mounts_of(spec))
        is_bound = any(
            mount.type == "bind" and not mount.read_only and PurePosixPath(mount.source).name == name
            for mount in present
        )
        return not is_bound and workstation.paths.is_tracked_text(source)

    def _stays_copy(self, source: str) -> bool:
        workstation = self._workstation
        is_recorded = workstation.paths.name_of(source) in workstation.writable_copies
        # The record may be outdated, or from a stack's certificate, and the path may have data by now.
        return not workstation.is_manager and is_recorded and self._files.has_live_copy(source)

    def _may_copy(self, mount: Mount) -> bool:
        """A copy would not show what another service writes there, and has no room for further mount points."""
        use = self._volumes.use_at(self._name, mount.target)
        if use is not None and any(self._volumes.list_inner_volumes(use)):
            return False
        # A writable directory with only placeholders is meant for data, and a copy is read-only.
        if use is not None and use.is_writable and use.state is PathState.EMPTY and not use.has_own_files:
            return False
        if any(other.startswith(f"{mount.target.rstrip('/')}/") for other in self._targets if other != mount.target):
            return False
        if (
            not self._is_copy(mount)
            or not self._workstation.is_project_path(mount.source)
            or mount.source in self._workstation.bound
        ):
            return False
        if self._workstation.copies_writable:
            return True
        source = PurePosixPath(mount.source)
        written = (
            PurePosixPath(source)
            for source in _writable_host_paths(self._document)
            if self._workstation.is_project_path(source) and not self._counts_as_read_only(source)
        )
        return not any(source.is_relative_to(directory) or directory.is_relative_to(source) for directory in written)

    def _add_copied_mount(self, entry: Section, mount: Mount, copy: Copy) -> None:
        """A directory, or a file that not all users may read, becomes a secret, whose data the API never shows."""
        target = FileTarget(name=mount.target, uid=str(copy.uid), gid=str(copy.gid), mode=copy.mode)
        if not mount.read_only and self._is_setting(mount.source):
            entry.note(
                "source", "is a text file that git tracks, so it is copied as with :ro: the service cannot write to it"
            )
        elif not mount.read_only:
            entry.note("source", "is copied, so the service cannot write to it")
        self.copied.append(target)
        if copy.mode & 0o004 and not copy.is_private:
            self.configs.append(
                ConfigReference(config_name=self._files.name_of_path("config", mount.source, copy), file=target)
            )
        else:
            self.secrets.append(
                SecretReference(secret_name=self._files.name_of_path("secret", mount.source, copy), file=target)
            )

    def _add_tmpfs(self, entry: Section, mount: Mount) -> None:
        options = entry.get_section("tmpfs")
        settings = TmpfsOptions(size_bytes=options.size("size"), mode=options.get_mode("mode", 0))
        self.mounts.append(Mount(type="tmpfs", target=mount.target, read_only=mount.read_only, tmpfs_options=settings))


def _ignore_selinux(options: Section) -> None:
    """Shoal labels no files. Compose writes `:z` and `:Z` as options of a bind mount, also for a volume."""
    options.get("selinux")


def _writable_host_paths(document: Section) -> Iterator[str]:
    """The paths of hosts to which the file's services can write."""
    for service in document.get("services", {}).values():
        for mount in service.get("volumes") or []:
            declared = document.get("volumes", {}).get(mount.get("source")) or {}
            path = mount.get("source") if mount.get("type") == "bind" else declared.get("driver_opts", {}).get("device")
            if path and not mount.get("read_only"):
                yield path


def _short_tmpfs(service: Section, text: str) -> Mount:
    """`/run:size=1m,mode=755,exec`."""
    target, _, rest = text.partition(":")
    size_bytes, mode, flags, words = 0, 0, [], rest.split(",")
    for word in words:
        name, _, value = word.partition("=")
        if name == "size" and (parsed_size := parse_byte_size(value)) is not None:
            size_bytes = parsed_size
        elif name == "mode" and value and set(value) <= set("01234567"):
            mode = int(value, 8)
        elif name in ("uid", "gid") and value.isascii() and value.isdecimal():
            flags.append([name, value])
        elif word in ("exec", "noexec"):
            flags.append([word])
        elif word not in ("", "rw", "ro", "nosuid", "nodev"):  # the last two are defaults
            service.refuse("tmpfs", f"a service's tmpfs has no option {word}")
    options = TmpfsOptions(size_bytes=size_bytes, mode=mode, options=flags)
    return Mount(type="tmpfs", target=target, read_only="ro" in words, tmpfs_options=options)
