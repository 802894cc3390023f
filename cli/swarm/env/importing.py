"""`shoal env import`: stores a project's private files, and records how the stack is deployed. It deploys nothing."""

import argparse
import os
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, Final

from msgspec.structs import replace

from api.client.client import Client
from api.errors import InvalidArgument, NotSupported
from api.rules.stacks.values import FILE_BYTES_MAX, check_value
from api.types.stacks import StackHistory
from api.types.swarm import ServiceSpec
from api.types.system import SystemInfo
from api.types.values import UNKNOWN_USES, Field, Layout, ServiceUses, Value, ValuesBody, ValuesView
from cli import consent, output
from cli.swarm.common import git, userfiles
from cli.swarm.common.compose import Project
from cli.swarm.deploy.flags import manager_info
from cli.swarm.deploy.lock import history_of, hold_lock
from cli.swarm.deploy.model import Stack, Workstation, service_name
from cli.swarm.deploy.options import FileOptions
from cli.swarm.deploy.phases import describe_workstation
from cli.swarm.deploy.translate.snapshot import read_snapshot
from cli.swarm.deploy.translate.stack import translate
from cli.swarm.deploy.values import copies, renames, requests, templates, trust
from cli.swarm.deploy.values.checkout import Checkout, list_secret_files
from cli.swarm.deploy.values.fields import has_same_content
from cli.swarm.deploy.values.reader import refuse_untrusted, require_confirmed_layout
from cli.swarm.deploy.values.stored import Key, Stored, describe_key, is_compose_setting
from cli.swarm.deploy.values.uses import find_uses
from cli.swarm.env import layout as layouts

_RECORDED_SETTINGS: Final = {"COMPOSE_FILE", "COMPOSE_PATH_SEPARATOR", "COMPOSE_PROFILES", "COMPOSE_PROJECT_NAME"}
"""The import itself acts on them."""


def import_values(client: Client, args: argparse.Namespace) -> str:
    info = manager_info(client, args)
    local = Project(args.stack, client.environment, files=args.file, env_files=args.env_file, profiles=args.profile)
    stack = args.stack or local.declared_name() or local.name()
    with hold_lock(client, stack, timeout_s=args.timeout, dry_run=args.dry_run) as lock:
        importer = _Import(client, info, stack, local, args)
        body = importer.prepare()
        if args.dry_run:
            return "dry run: nothing was stored"
        importer.confirm_additions()
        try:
            requests.write(client, stack, lock, body)
        except NotSupported as error:
            raise NotSupported(f"nothing was stored: upgrade all managers first ({error.message})") from None
    return f"the swarm stores the values of {stack}. Nothing was deployed"


class _Import:
    def __init__(self, client: Client, info: SystemInfo, stack: str, local: Project, args: argparse.Namespace) -> None:
        self._client = client
        self._info = info
        self._stack = stack
        self._args = args
        self._options = FileOptions(file=args.file, env_file=args.env_file, profile=args.profile)
        self._history: StackHistory = history_of(client, stack)
        if self._history.has_values:
            stored = requests.read(client, stack)
            view = stored.view
            require_confirmed_layout(stack, client.environment, stored, self._history, self._options)
            self._choice = layouts.choose_again(stack, stored, args)
        else:
            view = ValuesView()
            self._choice = layouts.choose_first(local, self._history, self._translate_local, args)
        self._files = [str(self._choice.root / file) for file in self._choice.layout.files]
        layout = replace(self._choice.layout, tracked=view.layout.tracked, certificate=view.layout.certificate)
        self._before = Stored(replace(view, layout=layout))
        self._named = [Path(os.path.abspath(path)) for path in args.paths]
        self._values: list[Value] = []
        self._env_files: list[str] = []
        self._kept: list[Key] = []
        """Those whose local value differs."""

    def _open_local(self, files: Sequence[str], profiles: Sequence[str], env_files: Sequence[str]) -> Project:
        return Project(self._stack, self._client.environment, files=files, env_files=env_files, profiles=profiles)

    def _workstation(self, project: Project) -> Workstation:
        snapshot = read_snapshot(self._client, self._info, self._stack)
        return describe_workstation(self._client, project, self._info, self._stack, snapshot, self._options)

    def _translate_local(self, files: Sequence[str]) -> list[ServiceSpec]:
        project = self._open_local(files, self._args.profile, self._args.env_file)
        # A file that only one of the two variants needs may be missing.
        workstation = replace(self._workstation(project), read=lambda path: _read_or_name(project, path))
        return [service.spec for service in translate(self._stack, project.load_config([]), workstation)[0].services]

    def _stored(self) -> Stored:
        stored = self._before.with_values(self._values)
        return Stored(replace(stored.view, env_files=sorted({*stored.view.env_files, *self._env_files})))

    def _open_checkout(self) -> Checkout:
        """With the values that are collected so far. A deployment refuses a shell that contradicts them."""
        stored = self._stored()
        variables = stored.project_variables()
        environment = {name: value for name, value in self._client.environment.items() if name not in variables}
        layout = self._choice.layout
        return Checkout(
            self._stack, environment, stored, root=self._choice.root, files=self._files, profiles=layout.profiles
        )

    def prepare(self) -> ValuesBody:
        """Prints what it will store. Raises InvalidArgument."""
        variable_paths = [str(path) for path in self._choice.variable_paths.values() if path.exists()]
        # To confirm the recorded files, a clone names an env file that it may lack.
        for path in (*self._named, *map(Path, [] if self._history.has_values else self._args.env_file)):
            _require_file(path)
        local = self._open_local(self._files, self._choice.layout.profiles, variable_paths or [os.devnull])
        # The variables come first, because the paths of the other files can depend on them.
        checkout = self._open_checkout()
        output.warn(git.describe_refusal(checkout.root))
        if not self._named:
            renames.refuse_replacements(checkout, renames.find_replacements(checkout), is_import=True)
        for file, path in self._choice.variable_paths.items():
            self._add_env_file(checkout, path, file, local.read_env_file)
        checkout = self._open_checkout()
        for path in checkout.env_files():
            if path not in checkout.variable_files and (file := self._name_of(checkout, path)):
                self._add_env_file(checkout, path, file, checkout.read_env_file)
        checkout = self._open_checkout()
        sources = checkout.sources
        refuse_untrusted(trust.find_local_choices(sources.references, checkout.stored, is_complete=sources.is_complete))
        _, config = checkout.load([], is_import=True)
        self._add_secrets(checkout, config)
        used = {*self._choice.variable_paths.values(), *checkout.env_files(), *list_secret_files(config)}
        for path in self._named:
            if path not in used:
                self._add_mounted_file(checkout, config, path)
        layout = self._complete_layout(checkout, config)
        uses = None if self._args.paths and self._history.has_values else self._find_uses(local)
        self._report(layout)
        self._report_copied(uses or {})
        output.warn(*checkout.describe_private_configs(config))
        return ValuesBody(values=self._values, env_files=self._env_files, layout=layout, uses=uses)

    def confirm_additions(self) -> None:
        """A developer's copy of a stored file often has further variables, such as DEBUG. Raises Cancelled."""
        added = [
            f"{value.name} to {value.file}"
            for value in self._values
            if self._before.is_env_file(value.file) and self._before.data_of(value.key) is None
        ]
        if added:
            statement = (
                f"This adds {', '.join(added)}, for the next deployment of {self._stack}. To store only one file, run "
                "shoal env import FILE."
            )
            consent.require(self._args, statement, outcome="nothing was stored")

    def _name_of(self, checkout: Checkout, path: Path) -> str:
        file = checkout.name_of(path)
        if file is None:
            output.warn(f"{path} is outside the project, so it is not stored, and each deployment reads it")
        return file or ""

    def _is_wanted(self, checkout: Checkout, path: Path) -> bool:
        if self._named:
            return path in self._named
        return bool(checkout.find_private([path])) or checkout.name_of(path) is None

    def _add_env_file(
        self, checkout: Checkout, path: Path, file: str, read: Callable[[Path], dict[str, str] | None]
    ) -> None:
        if not self._is_wanted(checkout, path) or not path.exists():  # Compose reports a missing one that it needs
            return
        _require_file(path)
        if not _is_utf8(userfiles.read_bytes(path)):
            raise InvalidArgument(f"nothing was stored: {path} is not UTF-8 text")
        variables = read(path)
        if variables is None:
            raise InvalidArgument(f"nothing was stored: Compose cannot read {path}. docker compose config says why")
        self._env_files.append(file)
        for name, value in variables.items():
            self._add(Value(file=file, name=name, data=value.encode(), is_template=templates.has_placeholder(value)))

    def _add_secrets(self, checkout: Checkout, config: Mapping[str, Any]) -> None:
        for path in dict.fromkeys(list_secret_files(config)):
            if path in checkout.env_files() or not (file := self._name_of(checkout, path)):
                continue
            is_wanted = self._is_wanted(checkout, path)
            if is_wanted and (path.exists() or self._before.data_of((file, "")) is None):
                is_for_directory = path in self._named and checkout.is_mounted(path.parent, config)
                self._add_file(path, file, overrides=is_for_directory or not checkout.find_private([path]))
        stored = self._stored().project_variables()
        secrets = {} if self._args.paths else config.get("secrets", {})
        for declared in secrets.values():
            name = (declared or {}).get("environment", "")
            if name in self._client.environment:
                value = Value(file=self._choice.layout.variable_files[-1], name=name)
                data = os.fsencode(self._client.environment[name])
                if name not in stored:
                    self._add(replace(value, data=data))
                elif stored[name].encode() != data:
                    self._kept.append(value.key)

    def _add_mounted_file(self, checkout: Checkout, config: Mapping[str, Any], path: Path) -> None:
        if not checkout.is_mounted(path, config):
            raise InvalidArgument(
                f"nothing was stored: the Compose file uses {path} neither as an env file nor as a secret, and does "
                "not mount it from the project"
            )
        file = checkout.find_private([path]).get(path)
        if file is None:
            raise InvalidArgument(f"nothing was stored: git tracks {path}, so each deployment reads it")
        self._add_file(path, file, overrides=True)

    def _add_file(self, path: Path, file: str, *, overrides: bool) -> None:
        _require_file(path)
        with path.open("rb") as content:
            self._add(Value(file=file, data=content.read(FILE_BYTES_MAX + 1), overrides=overrides))

    def _add(self, value: Value) -> None:
        """A variable that was unset stays so, because an outdated copy still has it."""
        check_value(value)
        stored = self._before.latest.get(value.key)
        if stored is None or self._named or stored.data == value.data:
            self._values.append(value)
        else:
            self._kept.append(value.key)

    def _find_uses(self, local: Project) -> dict[str, ServiceUses]:
        """Also compares the result with the local project and with the running services."""
        checkout = self._open_checkout()
        project, config = checkout.load([], is_import=True)
        if not self._history.has_values and not self._args.paths:
            self._require_same_result(checkout, config, local)
        workstation = self._workstation(project)
        try:
            stack, _ = translate(self._stack, config, workstation)
        except InvalidArgument:
            if not self._args.paths:
                raise
            # Another secret's file is not stored yet.
            return {service_name(self._stack, key): UNKNOWN_USES for key in config["services"]}
        uses = find_uses(checkout, project, config, stack, workstation)
        self._refuse_moved_copies(checkout, config, stack, workstation)
        if differing := sorted(set(_find_differing(stack, uses, self._history.present))):
            output.warn(
                f"these values differ from those of the running services, and the next deployment applies them: "
                f"{', '.join(differing)}. If the running ones are right, store them with shoal env set NAME"
            )
        return uses

    def _refuse_moved_copies(
        self, checkout: Checkout, config: Mapping[str, Any], stack: Stack, workstation: Workstation
    ) -> None:
        """Otherwise the report would advise to import the local copy of a stored file."""
        entries = {service_name(stack.name, key): entry for key, entry in config["services"].items()}
        services = {service.spec.name: service for service in stack.services}
        for live in self._history.present:
            if live.name in services:
                copied = copies.list_copies(entries[live.name], services[live.name], workstation)
                renames.refuse_replacements(checkout, copies.LiveCopies(checkout, live).find_replacements(copied))

    def _require_same_result(self, checkout: Checkout, config: Mapping[str, Any], local: Project) -> None:
        """Each env file is stored by itself, so a value that Compose makes from another file's would be lost."""
        env_files = [str(path) for path in local.env_files()]
        plain = Project(
            self._stack,
            checkout.environment,
            files=self._files,
            env_files=env_files,
            profiles=self._choice.layout.profiles,
        )
        for key, entry in plain.load_config([])["services"].items():
            expected, found = entry.get("environment") or {}, config["services"][key].get("environment") or {}
            for name in sorted(expected.keys() | found.keys()):
                is_from_shell = expected.get(name) is None and name in self._client.environment
                if expected.get(name) != found.get(name) and not is_from_shell:
                    raise InvalidArgument(
                        f"nothing was stored: the service {key} would get another {name} from the stored values than "
                        "from the local files. Write its value without a reference to another env file or to the "
                        "shell, or set it under environment. A file with format: raw must not also be the .env"
                    )

    def _complete_layout(self, checkout: Checkout, config: Mapping[str, Any]) -> Layout:
        paths = [path for path in (*checkout.env_files(), *list_secret_files(config)) if checkout.name_of(path)]
        tracked = {checkout.name_of(path) or "" for path in paths if not checkout.find_private([path])}
        if not self._named:
            self._require_committed(checkout, sorted(git.find_tracked(checkout.root, tracked) or ()))
        return replace(self._choice.layout, tracked=sorted(tracked))

    def _require_committed(self, checkout: Checkout, tracked: Sequence[str]) -> None:
        """Such a file may have a placeholder or ciphertext in git, and the real password only here."""
        modified = []
        for file in tracked:
            path = checkout.root / file
            if path.is_file() and not self._is_replaced(checkout, file):
                _require_file(path)
                if git.differs_from_commit(path):
                    modified.append(file)
        if not modified:
            return
        # Compose cannot read the project without its other env files.
        needed = [file for file in self._env_files if not self._before.is_env_file(file)]
        words = [f"--file={file}" for file in self._args.file]
        words += [f"--env-file={file}" for file in self._args.env_file]
        words += [f"--profile={profile}" for profile in self._args.profile]
        for file in (*modified, *needed):
            words.append(os.path.relpath(self._choice.variable_paths.get(file, checkout.root / file)))
        raise InvalidArgument(
            f"nothing was stored: git tracks {', '.join(modified)}, and the commit has other content, which other "
            f"clones would deploy. To store yours, run {requests.format_command('import', self._stack, *words)}. "
            "Then repeat this import"
        )

    def _is_replaced(self, checkout: Checkout, file: str) -> bool:
        """Whether the swarm has all that a tracked file would give."""
        if self._before.is_env_file(file):
            return all((file, name) in self._before.latest for name in checkout.local_names(checkout.root / file))
        return self._before.overrides(file)

    def _report_copied(self, uses: Mapping[str, ServiceUses]) -> None:
        """They are not stored, because generated files must still change with each deployment."""
        entries = {entry for found in uses.values() for copy in found.copies for entry in copy.untracked.items()}
        stored = self._stored()
        if unstored := sorted(
            {name for file, name in entries if name and not copies.is_from_swarm(stored, file, name)}
        ):
            output.warn(
                "other clones lack these mounted files, because git does not track them: "
                f"{copies.format_names(unstored)}. To store one, run shoal env import FILE"
            )

    def _report(self, layout: Layout) -> None:
        profiles = f", with the profiles {', '.join(layout.profiles)}" if layout.profiles else ""
        output.print_line(f"record that {self._stack} is deployed from {', '.join(layout.files)}{profiles}")
        if layout.tracked:
            output.print_line(f"leave to git: {', '.join(layout.tracked)}")
        for value in self._values:
            before = self._before.data_of(value.key)
            if before != value.data:
                where = f" in {value.file}" if value.name else ""
                output.print_line(f"{'store' if before is None else 'change'} {describe_key(value.key)}{where}")
        if any(value.name == "COMPOSE_PROJECT_NAME" for value in self._values) and not self._args.stack:
            output.warn(
                "other clones cannot find this stack by COMPOSE_PROJECT_NAME, and would deploy a second one. Add "
                f"name: {self._stack} to the Compose file"
            )
        variables = {value.name for value in self._values if value.file in layout.variable_files}
        if ignored := sorted(set(filter(is_compose_setting, variables)) - _RECORDED_SETTINGS):
            output.warn(f"the Compose file gets no stored variable that begins with COMPOSE_: {', '.join(ignored)}")
        if self._kept:
            kept = ", ".join(map(describe_key, self._kept))
            output.warn(
                f"these local values differ from those of {self._stack}, which stay: {kept}. If they are for another "
                "stack, pass --stack. shoal env set changes a stored value"
            )


def _find_differing(stack: Stack, uses: Mapping[str, ServiceUses], present: Sequence[ServiceSpec]) -> Iterator[str]:
    """Yields the values of each field in which a running service differs."""
    live = {spec.name: spec for spec in present}
    for service in stack.services:
        name = service.spec.name
        if name not in live:
            continue
        for use in uses[name].fields:
            # Only the Compose file adds a label, so a new one says nothing about the value.
            is_new_label = use.field is Field.LABEL and use.key not in live[name].labels
            if not is_new_label and not has_same_content(use, stack, service.spec, live[name]):
                yield from (part.name or part.file for part in use.parts if part.is_value)


def _require_file(path: Path) -> None:
    if not path.is_file():
        raise InvalidArgument(f"nothing was stored: {path} is {'no regular file' if path.exists() else 'missing'}")
    if not os.access(path, os.R_OK):
        raise InvalidArgument(f"nothing was stored: cannot read {path}: Permission denied")


def _is_utf8(data: bytes) -> bool:
    """Outside of comments. Compose would silently replace other bytes."""
    lines = [line for line in data.splitlines() if not line.lstrip().startswith(b"#")]
    try:
        b"\n".join(lines).decode()
    except UnicodeDecodeError:
        return False
    return True


def _read_or_name(project: Project, path: str) -> bytes:
    try:
        return project.read(path)
    except InvalidArgument:
        return os.fsencode(path)
