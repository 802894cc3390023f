"""The checkout of a stack with stored values: which of its files are read, and what stands in for the others."""

import contextlib
import os
import secrets
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, Final

from msgspec.structs import replace

from api.errors import InvalidArgument
from api.rules.stacks.values import check_path
from cli.swarm.common import envfiles, git, userfiles
from cli.swarm.deploy.values.marks import Marks
from cli.swarm.deploy.values.project import Inputs, StoredProject
from cli.swarm.deploy.values.references import Reference, find_in_text
from cli.swarm.deploy.values.requests import format_command
from cli.swarm.deploy.values.sources import Sources, find_sources
from cli.swarm.deploy.values.stored import Stored, format_env_file, is_compose_setting

TRACKED_VARIABLES: Final = ("tracked variables",)
TRACKED_ENV_FILE: Final = ("tracked env_file",)
"""The places of the references in env files that are read from the checkout."""
_LAYOUT_SETTINGS: Final = ("COMPOSE_FILE", "COMPOSE_ENV_FILES", "COMPOSE_PROFILES", "COMPOSE_PATH_SEPARATOR")


def relative_path(path: Path | str, root: Path) -> str | None:
    """Returns the name under which a file can be stored; None for one outside the project."""
    name = os.path.relpath(path, root)
    try:
        check_path(name)
    except InvalidArgument:
        return None
    return name


def list_secret_files(config: Mapping[str, Any]) -> list[Path]:
    return [Path(declared["file"]) for declared in config.get("secrets", {}).values() if (declared or {}).get("file")]


def list_mounted_paths(config: Mapping[str, Any]) -> list[Path]:
    mounts = [mount for service in config["services"].values() for mount in service.get("volumes") or ()]
    return [Path(mount["source"]) for mount in mounts if mount.get("type") == "bind"]


class Checkout:
    def __init__(
        self,
        stack: str,
        environment: Mapping[str, str],
        stored: Stored,
        *,
        root: Path,
        files: Sequence[str],
        profiles: Sequence[str],
    ) -> None:
        """Raises InvalidArgument for a file that is no YAML. Stored paths are relative to `root`."""
        self.stack = stack
        self.stored = stored
        self.root = root
        self.files = [os.path.abspath(file) for file in files]
        self.profiles = profiles
        self.environment = {name: value for name, value in environment.items() if name not in _LAYOUT_SETTINGS}
        self.marks = Marks(secrets.token_hex(8))
        self._is_tracked: dict[str, bool] = {}
        self.variable_files = [root / file for file in stored.layout.variable_files]
        self.sources: Sources = find_sources(self.files, self._interpolate)
        self.sources.references += self._find_in_tracked_files(self.variable_files, TRACKED_VARIABLES)
        self.sources.references += self._find_in_tracked_files(self.sources.include_files, TRACKED_VARIABLES)
        self.sources.references += self._find_in_tracked_files(self.sources.service_files, TRACKED_ENV_FILE)
        self.referenced = {reference.name for reference in self.sources.references}

    def name_of(self, path: Path | str) -> str | None:
        return relative_path(path, self.root)

    def env_files(self) -> list[Path]:
        return list(dict.fromkeys([*self.variable_files, *self.sources.include_files, *self.sources.service_files]))

    def find_private(self, paths: Iterable[Path]) -> dict[Path, str]:
        """Returns the project's files that git does not track, with their names. The swarm has to provide them."""
        named = {path: name for path in paths if (name := self.name_of(path)) is not None}
        if unknown := set(named.values()) - self._is_tracked.keys():
            tracked = git.find_tracked(self.root, unknown)
            if tracked is None:
                layout = self.stored.layout
                # Otherwise a stack's certificate could have a client read its local values.
                tracked = set() if self.stored.is_foreign(layout.certificate) else set(layout.tracked)
            self._is_tracked |= {name: name in tracked for name in unknown}
        return {path: name for path, name in named.items() if not self._is_tracked[name]}

    def find_private_outside(self, paths: Iterable[Path]) -> list[Path]:
        """Returns the untracked files outside the project. They cannot be stored, so each clone reads its own."""
        outside = [path for path in dict.fromkeys(paths) if self.name_of(path) is None]
        return [path for path in outside if not git.find_tracked(path.parent, [path.name])]

    def describe_private_configs(self, config: Mapping[str, Any]) -> Iterator[str]:
        """A config's file is not stored, because a generated one must still change with each deployment."""
        stored = {*self.env_files(), *list_secret_files(config)}
        declared = [Path(entry["file"]) for entry in config.get("configs", {}).values() if (entry or {}).get("file")]
        paths = [path for path in declared if path not in stored]
        # Without a repository, every file would count as private.
        if not paths or not git.list_tracked(self.root):
            return
        for name in (*self.find_private(paths).values(), *self.find_private_outside(paths)):
            yield (
                f"{name}: git does not track this config, so it comes from this machine. To store it, declare it under "
                "secrets"
            )

    def is_mounted(self, path: Path, config: Mapping[str, Any]) -> bool:
        """Whether a service mounts this file of the project, or a directory of the project that has it."""
        sources = [source for source in list_mounted_paths(config) if source.is_relative_to(self.root)]
        return self.name_of(path) is not None and any(path.is_relative_to(source) for source in sources)

    def format_import(self, paths: Iterable[str] = ()) -> str:
        """Returns a command that reads the same Compose files. Without `-f`, it may not find the recorded ones."""
        is_recorded = self.root == Path.cwd() and list(map(self.name_of, self.files)) == self.stored.layout.files
        flags = [] if is_recorded else [f"--file={os.path.relpath(file)}" for file in self.files]
        return format_command("import", self.stack, *flags, *paths)

    def local_names(self, path: Path) -> set[str]:
        """Returns the variables that an env file contributes from the checkout."""
        return set() if self.find_private([path]) else envfiles.read_names(path)

    def stored_variables(self, path: Path) -> dict[str, str]:
        name = self.name_of(path)
        return {} if name is None else self.stored.variables_of(name)

    def _find_in_tracked_files(self, paths: Iterable[Path], place: tuple[str]) -> Iterator[Reference]:
        for path in paths:
            if self.find_private([path]) or not path.is_file():
                continue
            with contextlib.suppress(OSError):  # Compose reports it
                for line in userfiles.read_text(path).splitlines():
                    text = line.strip().removeprefix("export ")
                    context = Reference(name="", place=place, entry=text.partition("=")[0].strip())
                    if text.isidentifier():
                        yield replace(context, name=text, is_passed_on=True)
                    elif not text.startswith("#"):
                        yield from find_in_text(text, context)

    def _interpolate(self, text: str) -> str | None:
        names = {reference.name for reference in find_in_text(text, Reference(name="", place=()))}
        return self._open(self._inputs_for_variables(names)).interpolate(text)

    def read_env_file(self, path: Path) -> dict[str, str] | None:
        """As `Project.read_env_file`. A reference in the file gets the stored variable."""
        text = userfiles.read_text(path)
        names = {name for name in self.stored.project_variables() if name in text}
        return self._open(self._inputs_for_variables(names)).read_env_file(
            path, self.sources.service_files.get(path, "")
        )

    def _inputs_for_variables(self, names: Collection[str]) -> Inputs:
        """Some versions of Compose export the variables of an env file, so it gets only those that it needs."""
        tracked = [path for path in self.variable_files if not self.find_private([path]) and path.is_file()]
        variables = {name: value for name, value in self.stored.project_variables().items() if name in names}
        return Inputs(variables=variables, tracked_variable_files=tracked)

    def _open(self, inputs: Inputs, hidden: Collection[str] = ()) -> StoredProject:
        """`hidden`: variables of the shell, which Compose would prefer."""
        return StoredProject(
            self.stack,
            {name: value for name, value in self.environment.items() if name not in hidden},
            self.stored,
            self.marks,
            inputs,
            root=self.root,
            files=self.files,
            profiles=self.profiles,
        )

    def load(self, wanted: Sequence[str], *, is_import: bool = False) -> tuple[StoredProject, dict[str, Any]]:
        """Returns the project with the stored values, and its `load_config`. Raises as that.

        Args:
            is_import: the values are not stored yet.
        """
        inputs = self._inputs(is_marked=False)
        project = self._open(inputs)
        try:
            config = project.load_config(wanted)
        except InvalidArgument as error:
            if is_import:
                raise
            raise InvalidArgument(f"{error.message}\n{self._describe_source()}") from None
        if project.variables(inputs.variables) != inputs.variables and self.environment.keys().isdisjoint(
            inputs.variables
        ):
            raise InvalidArgument("nothing was deployed: this docker CLI does not pass the stored values to Compose")
        project.inputs = replace(inputs, files=self._stand_ins(config), mounted=self.find_stored_in_mounts(config))
        return project, config

    def _describe_source(self) -> str:
        missing = [
            name for name in self.find_private(self.sources.service_files).values() if not self.stored.is_env_file(name)
        ]
        if missing:
            return (
                f"The swarm stores the values of {self.stack}, but not {', '.join(missing)}: run {self.format_import()}"
            )
        return f"The swarm stores the values of {self.stack}, and local ones do not count: shoal env set adds one"

    def load_marked(self, wanted: Sequence[str], names: Collection[str]) -> tuple[StoredProject, dict[str, Any]]:
        """As `load`, with marks in place of these variables, of services' env files, and of secret files."""
        inputs = self._inputs(is_marked=True)
        marked = {name: self.marks.mark_of("", name) for name in sorted(names)}
        project = self._open(replace(inputs, variables={**inputs.variables, **marked}), hidden=names)
        config = project.load_config(wanted)
        files = self._stand_ins(config)
        for path in files:
            if (name := self.name_of(path)) and not self.stored.is_env_file(name):
                files[path] = self.marks.mark_of(name, "").encode()
        project.inputs = replace(project.inputs, files=files)
        return project, config

    def _inputs(self, *, is_marked: bool) -> Inputs:
        contents: dict[Path, bytes | None] = {}
        names = {}
        private = self.find_private(self.env_files())
        for path in self.env_files():
            name = self.name_of(path)
            if name is None:
                continue
            names[path] = {*self.local_names(path), *self.stored_variables(path)}
            if self.stored.is_env_file(name) or (path in self.variable_files and is_marked):
                local = b"" if path in private or not path.is_file() else userfiles.read_bytes(path) + b"\n"
                contents[path] = local + self._format_stored(path, name, is_marked=is_marked)
            elif path in private:
                contents[path] = None
        inputs = self._inputs_for_variables(self.referenced)
        return replace(inputs, env_files=contents, names=names, keeps_marks=is_marked)

    def _format_stored(self, path: Path, file: str, *, is_marked: bool) -> bytes:
        variables = {}
        for name, value in self.stored.variables_of(file).items():
            is_interpolated = path in self.sources.include_files and name in self.referenced
            is_literal = is_interpolated and not is_compose_setting(name)
            variables[name] = value if is_literal else self.marks.mark_of(file, name)
        if is_marked:  # it shows which services read the file
            mark = self.marks.mark_of(file, "")
            variables[mark] = ""
        return format_env_file(variables).encode()

    def _stand_ins(self, config: Mapping[str, Any]) -> dict[Path, bytes | None]:
        """Only for the files that the project itself names as private ones. A stack's certificate can store any path,
        such as that of a seccomp profile."""
        private = self.find_private([*list_secret_files(config), *self.env_files()])
        for path in list_secret_files(config):
            if (name := self.name_of(path)) and self.stored.overrides(name):
                private[path] = name
        return {path: self.stored.content_of(name) for path, name in private.items()}

    def find_stored_in_mounts(self, config: Mapping[str, Any]) -> dict[Path, bytes]:
        """Returns the files that were imported for a mounted path. None replaces a file that git tracks, and a secret
        does not appear in a directory only because its file lies there."""
        paths = [self.root / file for file in self.stored.secret_files() if self.stored.overrides(file)]
        private = self.find_private(path for path in paths if self.is_mounted(path, config))
        return {path: self.stored.content_of(name) or b"" for path, name in private.items()}
