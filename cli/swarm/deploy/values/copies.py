"""Compares the copies of a project's paths with the live ones, so that no clone changes one in silence.

No client can read a copied directory back, because it is a secret. So the managers describe its content,
and each deployment records which of its files git did not track.
"""

import posixpath
import shlex
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any, Final

from msgspec.structs import replace

from api.rules.labels.references import files_of
from api.rules.specs.specparts import with_container
from api.rules.stacks.directories import FILES_MAX, describe_archive, portable_access
from api.types.secret import DependencySpec
from api.types.swarm import DIRECTORY, ConfigReference, SecretReference, ServiceSpec
from api.types.values import CopyUse, DirectoryView, ServiceUses
from cli.swarm.common import git
from cli.swarm.deploy.model import Copy, File, Stack, StackService, Workstation
from cli.swarm.deploy.values.checkout import Checkout
from cli.swarm.deploy.values.renames import Replacement
from cli.swarm.deploy.values.stored import Stored

UNTRACKED_MAX: Final = 100
"""The names that are recorded for each directory."""
NAMES_MAX: Final = 5
KEPT: Final = "keeps the owners and modes of its live copy, which differ here. --force-recreate applies yours"


def list_copies(
    entry: Mapping[str, Any], service: StackService, workstation: Workstation
) -> dict[str, tuple[Path, Copy]]:
    """Returns the source and the copy for each path in the container. `entry`: the service in the Compose file."""
    copies = {}
    for mount in entry.get("volumes") or ():
        if mount.get("target") in service.copied_files and (copy := workstation.copy_of(mount["source"])) is not None:
            copies[mount["target"]] = Path(mount["source"]), copy
    return copies


def describe_copies(checkout: Checkout, spec: ServiceSpec, copies: Mapping[str, tuple[Path, Copy]]) -> list[CopyUse]:
    """Returns `ServiceUses.copies`."""
    described = []
    for target, (source, copy) in copies.items():
        untracked = {}
        for file in _find_untracked(checkout, spec.name, target, source, copy):
            untracked[file] = checkout.name_of(source / file) or ""
        # The stored files come first, because a rollback has to know all of them.
        files = sorted(untracked, key=lambda file: checkout.stored.content_of(untracked[file]) is None)
        described.append(
            CopyUse(
                target=target,
                name=_name_at(spec, target),
                untracked={file: untracked[file] for file in files[:UNTRACKED_MAX]},
            )
        )
    return described


def _find_untracked(checkout: Checkout, service: str, target: str, source: Path, copy: Copy) -> list[str]:
    if not git.list_tracked(checkout.root):
        # Without a repository, only the swarm knows which files are private.
        recorded = checkout.stored.uses.get(service, ServiceUses()).copies
        known = {file for earlier in recorded if earlier.target == target for file in earlier.untracked}
        return [
            file for file in copy.files if file in known or checkout.stored.overrides(checkout.name_of(source / file))
        ]
    if copy.mode != DIRECTORY:
        return [] if git.find_tracked(source.parent, [source.name]) else list(copy.files)
    tracked = git.list_tracked(source)
    return [file for file in copy.files if file not in tracked and file.isprintable()]


def _name_at(spec: ServiceSpec, target: str) -> str:
    container = spec.task_template.container_spec
    names = [secret.secret_name for secret in container.secrets if secret.file and secret.file.name == target]
    names += [config.config_name for config in container.configs if config.file and config.file.name == target]
    return names[0] if names else ""


def is_from_swarm(stored: Stored, file: str, name: str) -> bool:
    """For an entry of `CopyUse.untracked`. Within a directory, a stored file counts only if it was imported for it."""
    return stored.content_of(name) is not None if file == "." else stored.overrides(name)


def format_names(names: list[str]) -> str:
    more = f" and {len(names) - NAMES_MAX} more" if len(names) > NAMES_MAX else ""
    return ", ".join(names[:NAMES_MAX]) + more


class LiveCopies:
    """Those of one running service."""

    def __init__(self, checkout: Checkout, live: ServiceSpec) -> None:
        self._checkout = checkout
        self._live = live
        recorded = checkout.stored.uses.get(live.name, ServiceUses()).copies
        # A record may be from an import in another clone, or from before a `docker service update`.
        self._records = {
            record.target: _with_safe_paths(record)
            for record in recorded
            if record.name == _name_at(live, record.target)
        }
        self.notes: list[str] = []
        self.lost_files: list[str] = []
        """The paths in the container that have no successor."""
        self.restricted_files: list[str] = []
        """The paths in the container that everyone may read now, and only some users afterwards."""

    def find_replacements(self, copies: Mapping[str, tuple[Path, Copy]]) -> Iterator[Replacement]:
        """Yields the stored files that a copy no longer has, because it comes from another path."""
        checkout = self._checkout
        for target in sorted(copies.keys() & self._records.keys()):
            for file, old in self._records[target].untracked.items():
                new = copies[target][0] / file
                is_stored = checkout.stored.content_of(checkout.name_of(new) or "") is not None
                if checkout.stored.overrides(old) and not is_stored and not git.find_tracked(new.parent, [new.name]):
                    yield Replacement(old, new)

    def note_local_files(self, wanted: CopyUse) -> None:
        stored = self._checkout.stored
        local = [name or file for file, name in wanted.untracked.items() if not is_from_swarm(stored, file, name)]
        if wanted.name == _name_at(self._live, wanted.target):
            # An unchanged copy matters only if it has missed the change of a stored value.
            changed = {file for file, name in stored.latest if len(stored.versions_of((file, name))) > 1}
            local = [name for name in local if name in changed]
        if local:
            self._note(wanted.target, f"gets {format_names(local)} from this machine, and not from git or the swarm")

    def note_lost_files(self, wanted: CopyUse, source: Path, copy: Copy) -> None:
        if copy.mode != DIRECTORY or wanted.name == _name_at(self._live, wanted.target):
            return
        record = self._records.get(wanted.target)
        untracked = set() if record is None else set(record.untracked)
        live_files = {*self._directory_at(wanted.target).files, *untracked}
        missing = live_files - set(copy.files)
        lost = sorted(missing & (untracked | git.find_ignored(source, missing)))
        if lost:
            self._note(
                wanted.target,
                f"loses {format_names(lost)}, which git does not track. To keep such a file, run "
                "shoal env import FILE in a clone that has it",
            )
        # Only a trusted record shows that git has tracked the others.
        is_trusted = record is not None and not self._checkout.stored.is_foreign(record.certificate)
        if not is_trusted and (others := sorted(missing.difference(lost))):
            self._note(wanted.target, f"loses {format_names(others)}")
        # A build gives its output new names, such as `index-4f2a.js`.
        added_kinds = {Path(file).suffix for file in wanted.untracked if file not in live_files} - {""}
        self.lost_files += [
            posixpath.join(wanted.target, file) for file in lost if Path(file).suffix not in added_kinds
        ]

    def note_restricted_files(self, wanted: CopyUse, source: Path, copy: Copy) -> None:
        """A strict umask hides files from a program that does not run as their owner. The new modes are still applied,
        because a user may have chosen them to protect a file."""
        if copy.mode == DIRECTORY:
            readable = self._directory_at(wanted.target).readable
            own = describe_archive(copy.data) or DirectoryView()
            present = {".", *copy.files, *(str(parent) for file in copy.files for parent in Path(file).parents)}
            is_complete = len(own.readable) < FILES_MAX
            restricted = sorted(present.intersection(readable).difference(own.readable)) if is_complete else []
        else:
            configs = self._live.task_template.container_spec.configs
            was_readable = any(config.file is not None and config.file.name == wanted.target for config in configs)
            restricted = ["."] if was_readable and portable_access(copy.mode) is None else []
        paths = [posixpath.normpath(posixpath.join(wanted.target, file)) for file in restricted]
        if paths:
            self._note(
                wanted.target,
                f"not every user can read {format_names(paths)} any more. If your umask is the cause, run "
                f"chmod -R go+rX {shlex.quote(str(source))}",
            )
        self.restricted_files += paths

    def _note(self, target: str, text: str) -> None:
        self.notes.append(f"{self._live.name} ({target}): {text}")

    def _directory_at(self, target: str) -> DirectoryView:
        return self._checkout.stored.view.directories.get(_name_at(self._live, target), DirectoryView())

    def keep_equal(
        self, service: StackService, wanted: list[CopyUse], copies: Mapping[str, tuple[Path, Copy]]
    ) -> list[CopyUse]:
        """Gives the service each live copy that differs only in what git does not keep. Returns its records."""
        if service.force:
            return wanted
        records = {record.target: self._choose_directory(record, copies[record.target][1]) for record in wanted}
        container = service.spec.task_template.container_spec
        secrets = [_with_recorded_name(secret, records) for secret in container.secrets]
        configs = [self._choose_file(config, service) for config in container.configs]
        service.spec = with_container(service.spec, replace(container, secrets=secrets, configs=configs))
        return list(records.values())

    def _choose_directory(self, wanted: CopyUse, copy: Copy) -> CopyUse:
        name, live = _name_at(self._live, wanted.target), self._directory_at(wanted.target)
        has_same_source = name.rpartition("-")[0] == wanted.name.rpartition("-")[0]
        own = describe_archive(copy.data) if copy.mode == DIRECTORY and has_same_source else None
        if own is None or own.portable_version != live.portable_version:
            return wanted
        if own.version != live.version:
            self._note(wanted.target, KEPT)
        return replace(wanted, name=name)

    def _choose_file(self, wanted: ConfigReference, service: StackService) -> ConfigReference:
        """A file that everyone may read is a config, whose name stands for its content."""
        file = wanted.file
        if file is None or file.name not in service.copied_files:
            return wanted
        for live in self._live.task_template.container_spec.configs:
            if live.file is None or (live.config_name, live.file.name) != (wanted.config_name, file.name):
                continue
            access = portable_access(file.mode)
            if live.file != file and access is not None and access == portable_access(live.file.mode):
                self._note(file.name, KEPT)
                return replace(wanted, file=live.file)
        return wanted


def _with_safe_paths(record: CopyUse) -> CopyUse:
    """A stack's certificate may have written them, and git runs in their directories."""
    safe = {
        file: name
        for file, name in record.untracked.items()
        if file.isprintable() and not posixpath.isabs(file) and ".." not in file.split("/")
    }
    return replace(record, untracked=safe)


def _with_recorded_name(secret: SecretReference, records: Mapping[str, CopyUse]) -> SecretReference:
    if secret.file is None or secret.file.name not in records:
        return secret
    return replace(secret, secret_name=records[secret.file.name].name)


def list_needed_files(stack: Stack, uses: Mapping[str, ServiceUses]) -> list[File]:
    """After `keep_equal`. A live copy exists already, so it needs only its name, as an external secret does."""
    needed = {file for service in stack.services for file in files_of(service.spec)}
    files = [file for file in stack.files if (file.kind, file.spec.name) in needed]
    kept = {record.name for found in uses.values() for record in found.copies} - {file.spec.name for file in files}
    return [*files, *(File("secret", DependencySpec(name=name), external=True) for name in sorted(kept))]
