"""Reads the project of a stack with stored values, and refuses what would change a value by accident."""

import os
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from api.errors import InvalidArgument
from api.types.stacks import StackHistory
from api.types.swarm import ServiceSpec
from api.types.values import Field, ServiceUses
from cli.swarm.common import userfiles
from cli.swarm.common.compose import OVERRIDE_NAMES, Project
from cli.swarm.deploy.model import Stack, StackService, Workstation, service_name
from cli.swarm.deploy.options import FileOptions
from cli.swarm.deploy.origin import find_live
from cli.swarm.deploy.refusals import refusal
from cli.swarm.deploy.values import copies, legacy, renames, returns, templates, trust
from cli.swarm.deploy.values.checkout import Checkout, list_secret_files
from cli.swarm.deploy.values.fields import with_fields
from cli.swarm.deploy.values.root import find_root, list_recorded_files
from cli.swarm.deploy.values.stored import Key, Stored, describe_key, is_compose_setting
from cli.swarm.deploy.values.uses import find_uses

CONFIRM: Final = (
    "Check each one with shoal env get NAME. To confirm it, an administrator stores it again with shoal env set NAME"
)


class Reader:
    def __init__(
        self,
        stack: str,
        environment: Mapping[str, str],
        stored: Stored,
        history: StackHistory,
        options: FileOptions,
    ) -> None:
        """Raises InvalidArgument."""
        if options.env_file:
            raise InvalidArgument(
                f"nothing was deployed: the swarm stores the values of {stack}, so --env-file would replace them. "
                "Change one with shoal env set NAME, or name the stack that the file is for"
            )
        self.stored = stored
        self.notes: list[str] = []
        self.restricted_files: list[str] = []
        """The copied files that not every user can read any more."""
        self.lost_files: list[str] = []
        """The private files that the services lose from copied directories."""
        self._has_file_flag = bool(options.file)
        layout = stored.layout
        root = find_root(stored, options.file)
        if stored.is_admin:  # the managers check the grants of other clients
            require_confirmed_layout(stack, environment, stored, history, options)
        files = options.file or list_recorded_files(stack, layout, root)
        self.profiles = options.profile or layout.profiles
        self.checkout = Checkout(stack, environment, stored, root=root, files=files, profiles=self.profiles)
        sources = self.checkout.sources
        refuse_untrusted(trust.find_local_choices(sources.references, stored, is_complete=sources.is_complete))
        renames.refuse_replacements(self.checkout, renames.find_replacements(self.checkout))
        local = self._read_local_env_files(environment)
        self._check_shell(local)
        self.project, self.config = self.checkout.load(options.services)
        self._note_ignored(local)
        self._note_outside()
        self.notes += self.checkout.describe_private_configs(self.config)
        self._note_flags(options)

    @property
    def shell_variables(self) -> list[str]:
        """Those that the Compose files use."""
        return sorted(self.checkout.referenced & self.checkout.environment.keys())

    @property
    def unset_names(self) -> list[str]:
        """The variables that `shoal env unset` has removed on purpose."""
        return [value.name for value in self.stored.latest.values() if value.name and value.data is None]

    def _read_local_env_files(self, environment: Mapping[str, str]) -> dict[Path, dict[str, str] | None]:
        """Only to say that they are ignored. None for one that Compose cannot read."""
        checkout = self.checkout
        project = Project(checkout.stack, environment, files=checkout.files, env_files=[os.devnull])
        private = checkout.find_private(checkout.env_files())
        local = {}
        for path in checkout.env_files():
            stored = checkout.stored_variables(path)
            if path.is_file() and (path in private or stored):
                variables = project.read_env_file(path, checkout.sources.service_files.get(path, ""))
                if variables is not None and path not in private:  # its other variables count
                    variables = {name: value for name, value in variables.items() if name in stored}
                local[path] = variables
        return local

    def _check_shell(self, local: Mapping[Path, dict[str, str] | None]) -> None:
        """Compose prefers the shell's variables. Tools such as direnv export the local `.env`, which is ignored in that
        form too."""
        stored = self.stored.project_variables()
        for path in self.checkout.sources.include_files:
            stored = self.checkout.stored_variables(path) | stored
        exported: dict[str, str] = {}
        for path in (*self.checkout.sources.include_files, *self.checkout.variable_files):
            exported |= local.get(path) or {}
        contradicted = []
        for name in self.shell_variables:
            value = self.checkout.environment[name]
            if value in (exported.get(name), stored.get(name)):
                del self.checkout.environment[name]
            elif name in stored and not is_compose_setting(name):
                contradicted.append(name)
        if contradicted:
            raise refusal(
                ", because the shell contradicts stored values",
                [f"{name} has another value in the shell" for name in contradicted],
                f"To change the stored value, run shoal env set {contradicted[0]}. To keep it, run unset "
                f"{' '.join(contradicted)}",
            )

    def _note_ignored(self, local: Mapping[Path, dict[str, str] | None]) -> None:
        checkout = self.checkout
        differing = []
        for path, variables in local.items():
            stored = checkout.stored_variables(path)
            names = [name for name, value in (variables or {}).items() if stored.get(name) != value]
            if names or variables is None:
                differing.append(f"{checkout.name_of(path)} ({', '.join(names) or 'unreadable'})")
        for path in dict.fromkeys([*self.project.inputs.files, *self.project.inputs.mounted]):
            name = checkout.name_of(path) or ""
            if path not in local and _read_if_present(path) not in (None, self.stored.content_of(name)):
                differing.append(name)
        if differing:
            self.notes.append(
                f"these local values differ from the stored ones, and are ignored: {', '.join(differing)}. "
                "shoal env set changes a stored value"
            )
        secret_files = list_secret_files(self.config)
        for path in sorted(set(secret_files) - self.project.inputs.files.keys()):
            if checkout.name_of(path) in self.stored.secret_files():
                self.notes.append(f"{checkout.name_of(path)}: git tracks it, so it replaces the stored file")

    def _note_outside(self) -> None:
        for path in self.checkout.find_private_outside([*self.checkout.env_files(), *list_secret_files(self.config)]):
            if path.is_file():
                self.notes.append(f"{path}: is outside the project, so its values come from this machine")

    def _note_flags(self, options: FileOptions) -> None:
        layout = self.stored.layout
        if [self.checkout.name_of(file) for file in self.checkout.files] != layout.files:
            self.notes.append(f"-f replaces the recorded Compose files for this deployment: {', '.join(layout.files)}")
        if options.profile and layout.profiles and sorted(options.profile) != sorted(layout.profiles):
            self.notes.append(f"--profile replaces the recorded ones for this deployment: {', '.join(layout.profiles)}")

    def find_uses(self, stack: Stack, workstation: Workstation, history: StackHistory) -> dict[str, ServiceUses]:
        """Returns them for the revision, and completes the specs. Raises InvalidArgument if the deployment would harm a
        value, or obey one that it cannot trust. `history`: with specs."""
        uses = find_uses(self.checkout, self.project, self.config, stack, workstation)
        for service in stack.services:  # the translation has taken a value's braces for the swarm's placeholders
            variables = [use for use in uses[service.spec.name].fields if use.field is Field.ENV]
            texts = {(use.field, use.key): templates.fill_text(use, self.stored) for use in variables}
            service.spec = with_fields(service.spec, texts)
        present = {spec.name: spec for spec in history.present}
        self._compare_copies(stack, workstation, uses, present)
        references = self.checkout.sources.references
        refuse_untrusted(trust.find_privilege_choices(references, self.stored, stack, uses, present))
        if hand_set := list(returns.find_hand_set(stack, uses, history, self.stored)):
            raise refusal(
                ", because that would undo a value that another command has set",
                [f"{service}: has another value of {name} than the stored one" for service, name in hand_set],
                f"Store the right one with shoal env set {hand_set[0][1]}, and deploy again. shoal env get prints the "
                "stored value, and docker service inspect the live one",
            )
        legacy.refuse_older_values(self.checkout, stack, uses, history, has_file_flag=self._has_file_flag)
        self._note_pending(history, uses)
        self.notes += renames.describe_older_files(self.stored, uses)
        self.notes += renames.describe_unused_files(self.checkout, stack, uses)
        return uses

    def _compare_copies(
        self, stack: Stack, workstation: Workstation, uses: dict[str, ServiceUses], present: Mapping[str, ServiceSpec]
    ) -> None:
        """Changes the stack and its uses where a live copy stays."""
        entries = {service_name(stack.name, key): entry for key, entry in self.config["services"].items()}
        for service in stack.services:
            name = service.spec.name
            live = copies.LiveCopies(self.checkout, present.get(name, ServiceSpec(name=name)))
            copied = copies.list_copies(entries[name], service, workstation)
            renames.refuse_replacements(self.checkout, live.find_replacements(copied))
            uses[name] = replace(uses[name], copies=live.keep_equal(service, uses[name].copies, copied))
            for record in uses[name].copies:
                live.note_local_files(record)
                live.note_lost_files(record, *copied[record.target])
                live.note_restricted_files(record, *copied[record.target])
            self._note_uncopied(service)
            self.notes += live.notes
            self.lost_files += live.lost_files
            self.restricted_files += live.restricted_files
        stack.files = copies.list_needed_files(stack, uses)

    def _note_uncopied(self, service: StackService) -> None:
        for path in self.project.inputs.mounted:
            if any(path.is_relative_to(source) for source in service.project_paths):
                self.notes.append(
                    f"{service.spec.name}: gets the local {self.checkout.name_of(path)} through a bind mount. A stored "
                    "file reaches only a copy"
                )

    def _list_used(self, uses: Mapping[str, ServiceUses]) -> set[Key]:
        return {key for found in uses.values() for use in found.fields for key in self.stored.keys_in(use)}

    def _note_pending(self, history: StackHistory, uses: Mapping[str, ServiceUses]) -> None:
        """The plan hides values, so it could not show that a colleague has stored one for this deployment."""
        live = find_live(history)
        if live is None:
            return
        newly_used = self._list_used(uses) - self._list_used(self.stored.uses)
        for key, value in sorted(self.stored.latest.items()):
            if value.revision or not self.stored.was_stored_since(key, live.time):
                continue
            if len(self.stored.versions_of(key)) > 1:
                self.notes.append(f"{describe_key(key)}: {value.user} has changed it since the last deployment")
            elif key in newly_used:
                self.notes.append(f"{describe_key(key)}: {value.user} has added it since the last deployment")


def _is_own_choice(project: Project, stored: Stored, history: StackHistory) -> bool:
    """Whether this client would read the recorded Compose files also without the record."""
    root = find_root(None, [])
    try:
        own = [os.path.relpath(file, root) for file in project.compose_files()]
    except InvalidArgument:
        return False
    if own == stored.layout.files:
        return True
    # An override file that the stack does not run with has the settings for development.
    live = find_live(history)
    if not own or own[-1] not in OVERRIDE_NAMES or (live is not None and own[-1] in live.origin.files):
        return False
    return own[:-1] == stored.layout.files


def require_confirmed_layout(
    stack: str, environment: Mapping[str, str], stored: Stored, history: StackHistory, options: FileOptions
) -> None:
    """Raises InvalidArgument."""
    if not stored.is_foreign(stored.layout.certificate):
        return
    has_own_files = _is_own_choice(Project(stack, environment), stored, history)
    if flags := trust.list_unconfirmed_flags(stored, options, has_own_files=has_own_files):
        raise InvalidArgument(
            f"nothing was changed: the certificate {stored.layout.certificate} has chosen the files of {stack}. "
            f"If they are right, confirm them: shoal env import --stack {stack} {' '.join(flags)}"
        )


def refuse_untrusted(findings: Iterable[str]) -> None:
    if texts := list(dict.fromkeys(findings)):
        raise refusal(", because a stack's certificate may not choose this for other clients", texts, CONFIRM)


def _read_if_present(path: Path) -> bytes | None:
    try:
        return userfiles.read_bytes(path) if path.is_file() else None
    except userfiles.FileTooLarge:
        return b""  # it differs from each stored file, none of which is empty
    except OSError:
        return None
