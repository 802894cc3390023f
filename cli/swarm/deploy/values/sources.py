"""Finds the files and the variables that Compose would read for a project.

Compose cannot tell: it fails without a service's env file, and its output names none. So this module follows `include`
and `extends` by itself. It may find more than Compose uses, such as the env file of a service in another profile.
"""

import os
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, Final

import msgspec
lazy import yaml

from api.errors import InvalidArgument
from cli.swarm.common import userfiles
from cli.swarm.deploy.values.references import Reference, find_in_document, merged

FILES_MAX: Final = 500

Interpolate = Callable[[str], str | None]


class ServiceSources(msgspec.Struct, kw_only=True):
    env_files: list[Path] = []
    secrets: list[str] = []
    extends: list[str] = []
    profiles: list[str] = []
    is_template: bool = True
    """It is only in files that `extends` names."""


class Sources(msgspec.Struct, kw_only=True):
    references: list[Reference] = []
    service_files: dict[Path, str] = {}
    """Each `env_file` of a service, with its `format`."""
    include_files: list[Path] = []
    """The env files that have the variables for an included file."""
    required_files: set[Path] = set()
    """The env files that a service names without `required: false`."""
    is_complete: bool = True
    """False if an included file is not on this machine."""
    services: dict[str, ServiceSources] = {}
    secret_files: dict[str, Path] = {}
    """Both by their keys in the Compose files."""

    def env_files_of(self, key: str) -> list[Path]:
        return list(dict.fromkeys(path for service in self._with_extended(key) for path in service.env_files))

    def secret_files_of(self, key: str) -> list[Path]:
        """Includes the secrets that no service mounts, because a label or a build may name them."""
        own = {secret for service in self._with_extended(key) for secret in service.secrets}
        mounted = {secret for service in self.services.values() for secret in service.secrets}
        return [path for secret, path in self.secret_files.items() if secret in own or secret not in mounted]

    def is_required(self, path: Path) -> bool:
        """Whether a service cannot do without this env file or secret file."""
        mounted = {self.secret_files.get(secret) for service in self.services.values() for secret in service.secrets}
        return path in self.required_files or path in mounted

    def _with_extended(self, key: str) -> list[ServiceSources]:
        found: dict[str, ServiceSources] = {}
        waiting = [key]
        while waiting:
            name = waiting.pop()
            if name in self.services and name not in found:
                found[name] = self.services[name]
                waiting += found[name].extends
        return list(found.values())


def find_sources(files: Sequence[str], interpolate: Interpolate) -> Sources:
    """`files`: the project's Compose files. Raises InvalidArgument for one that is no YAML."""
    walker = _Walker(interpolate)
    for file in files:
        walker.visit(Path(file), Path(files[0]).parent)
    return walker.sources


class _Walker:
    def __init__(self, interpolate: Interpolate) -> None:
        self._interpolate = interpolate
        self._seen: set[tuple[Path, Path]] = set()
        self.sources = Sources()

    def visit(self, file: Path | None, directory: Path, *, is_extended: bool = False) -> None:
        """`directory`: the one to which the file's paths are relative."""
        if file is None or not file.is_file() or len(self._seen) >= FILES_MAX:
            self.sources.is_complete = False
            return
        if (file, directory) in self._seen:
            return
        self._seen.add((file, directory))
        for document in _load(file):
            self.sources.references += find_in_document(document)
            for entry in _as_list(merged(document).get("include")):
                self._visit_include(merged(entry) or {"path": entry}, directory)
            for key, service in merged(merged(document).get("services")).items():
                self._visit_service(key, merged(service), directory)
                if not is_extended:
                    self.sources.services[key].is_template = False
            for key, secret in merged(merged(document).get("secrets")).items():
                if path := self._resolve(merged(secret).get("file"), directory):
                    self.sources.secret_files[key] = path

    def _visit_include(self, entry: dict[str, Any], directory: Path) -> None:
        files = [self._resolve(path, directory) for path in _as_list(entry.get("path"))]
        own_directory = self._resolve(entry.get("project_directory"), directory)
        if own_directory is None:
            own_directory = files[0].parent if files and files[0] is not None else directory
        env_files = [self._resolve(path, directory) for path in _as_list(entry.get("env_file"))]
        self.sources.include_files += filter(None, env_files or [own_directory / ".env"])
        for file in files:
            self.visit(file, own_directory)

    def _visit_service(self, key: str, service: dict[str, Any], directory: Path) -> None:
        own = self.sources.services.setdefault(key, ServiceSources())
        own.secrets += [str(merged(entry).get("source", entry)) for entry in _as_list(service.get("secrets"))]
        own.profiles += map(str, _as_list(service.get("profiles")))
        own.extends += [str(merged(entry).get("service", entry)) for entry in _as_list(service.get("extends"))]
        for entry in _as_list(service.get("env_file")):
            settings = merged(entry) or {"path": entry}
            if path := self._resolve(settings.get("path"), directory):
                self.sources.service_files[path] = str(settings.get("format") or "")
                own.env_files.append(path)
                if str(settings.get("required", True)).lower() == "true":
                    self.sources.required_files.add(path)
        if extended := merged(service.get("extends")).get("file"):
            file = self._resolve(extended, directory)
            self.visit(file, file.parent if file is not None else directory, is_extended=True)

    def _resolve(self, text: Any, directory: Path) -> Path | None:
        if isinstance(text, str) and "$" in text:
            text = self._interpolate(text)
        if not isinstance(text, str) or not text or "\0" in text:
            return None
        return Path(os.path.normpath(directory / os.path.expanduser(text)))


def _as_list(node: Any) -> list[Any]:
    if isinstance(node, list):
        return node
    return [node] if node else []


def _load(file: Path) -> list[Any]:
    class Loader(yaml.BaseLoader):
        """All scalars are text, so that Compose's own tags need no support. Only a missing value must be told apart."""

        def construct_scalar(self, node: Any) -> Any:
            is_null = node.style is None and node.value in ("", "~", "null", "Null", "NULL")
            return None if is_null else super().construct_scalar(node)

    try:
        return userfiles.check_document(list(yaml.load_all(userfiles.read_bytes(file), Loader)))
    except RecursionError:
        raise InvalidArgument(userfiles.TOO_DEEP) from None
    except OSError as error:
        raise InvalidArgument(f"cannot read {file}: {error.strerror}") from None
    except yaml.YAMLError as error:
        raise InvalidArgument(f"cannot read the Compose file {file}: {' '.join(str(error).split())}") from None
