"""The values of one stack, as a client has read them. Pure."""

import re
from collections.abc import Iterable, Mapping
from datetime import datetime
from typing import Final

from msgspec.structs import replace

from api.rules.stacks.values import check_layout, check_path, check_value, latest
from api.types.values import Part, Use, Value, ValuesView
from base.clock import rfc3339nano

Key = tuple[str, str]
"""A file and a variable in it. The variable is empty for a secret's file."""

_PLAIN: Final = re.compile(r"[\w@%+=:,./-]*", re.ASCII)


class Stored:
    def __init__(self, view: ValuesView) -> None:
        """Raises InvalidArgument. The managers check the same, but the paths are about to be used on this machine."""
        check_layout(view.layout)
        for path in view.env_files:
            check_path(path)
        for value in view.values:
            check_value(replace(value, data=None))
        self.view = view
        self.layout = view.layout
        self.uses = view.uses
        self.latest = latest(view.values)
        """Also of those that were unset."""
        self._versions: dict[Key, list[Value]] = {}
        for value in view.values:
            self._versions.setdefault(value.key, []).append(value)

    def with_values(self, values: Iterable[Value]) -> Stored:
        """As after this client has written them."""
        written = [replace(value, certificate=self.view.certificate or value.certificate) for value in values]
        env_files = sorted({*self.view.env_files, *(value.file for value in written if value.name)})
        return Stored(replace(self.view, values=[*self.view.values, *written], env_files=env_files))

    def data_of(self, key: Key) -> bytes | None:
        value = self.latest.get(key)
        return None if value is None else value.data

    def versions_of(self, key: Key) -> list[Value]:
        """The oldest first."""
        return list(self._versions.get(key, ()))

    def was_stored_since(self, key: Key, time: str) -> bool:
        """`time`: of a revision."""
        stored_at = self.latest[key].time
        return not stored_at or datetime.fromisoformat(rfc3339nano(stored_at)) >= datetime.fromisoformat(time)

    def is_env_file(self, file: str) -> bool:
        return file in self.view.env_files

    def variables_of(self, file: str) -> dict[str, str]:
        return {
            value.name: value.data.decode()
            for value in self.latest.values()
            if value.file == file and value.name and value.data is not None
        }

    def secret_files(self) -> list[str]:
        return sorted(value.file for value in self.latest.values() if not value.name and value.data is not None)

    def overrides(self, file: str | None) -> bool:
        """As `Value.overrides`, for a file that is set."""
        key = file or "", ""
        return self.data_of(key) is not None and any(value.overrides for value in self.versions_of(key))

    def content_of(self, file: str) -> bytes | None:
        """Returns a secret's file as it was stored, or an env file with its present variables."""
        if self.is_env_file(file):
            return format_env_file(self.variables_of(file)).encode()
        return self.data_of((file, ""))

    def project_variables(self) -> dict[str, str]:
        """Returns those for the Compose files. Compose takes its own settings from variables too, which must not come
        from the swarm."""
        variables: dict[str, str] = {}
        for file in self.layout.variable_files:
            variables |= self.variables_of(file)
        return {name: value for name, value in variables.items() if not is_compose_setting(name)}

    def keys_of(self, part: Part) -> list[Key]:
        """Returns where a part's value may be stored. The last one that is set counts."""
        if part.file:
            return [(part.file, part.name)]
        return [(file, part.name) for file in self.layout.variable_files] if part.name else []

    def keys_in(self, use: Use) -> set[Key]:
        return {key for part in use.parts for key in self.keys_of(part)}

    def find(self, part: Part) -> Value | None:
        """Returns the value that a part has, if that is set."""
        values = [self.latest[key] for key in self.keys_of(part) if self.data_of(key) is not None]
        return values[-1] if values else None

    def value_of(self, part: Part) -> bytes | None:
        value = self.find(part)
        return None if value is None else value.data

    def is_foreign(self, certificate: str) -> bool:
        """Whether another client has written something with a stack's certificate."""
        return certificate not in ("", self.view.certificate)

    @property
    def is_admin(self) -> bool:
        return not self.view.certificate


def is_compose_setting(name: str) -> bool:
    return name.upper().startswith("COMPOSE_")


def describe_key(key: Key) -> str:
    file, name = key
    return name or file


def format_env_file(variables: Mapping[str, str]) -> str:
    """In a form from which Compose reads exactly these values."""
    return "".join(f"{name}={_quote(value)}\n" for name, value in variables.items())


def _quote(value: str) -> str:
    if _PLAIN.fullmatch(value):
        return value
    if not re.search(r"['\\\r\n]", value):  # other programs read this form in the same way
        return f"'{value}'"
    for character, escape in (("\\", "\\\\"), ('"', '\\"'), ("$", "$$"), ("\n", "\\n"), ("\r", "\\r")):
        value = value.replace(character, escape)
    return f'"{value}"'
