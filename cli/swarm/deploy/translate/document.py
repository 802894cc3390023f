"""Reads the output of `docker compose config`, and tracks which keys were read, so none is dropped silently. Pure."""

from collections.abc import Iterator, Mapping
from typing import Any

from api.errors import InvalidArgument
from base.clock import parse_duration
from base.text import parse_byte_size


class Findings:
    """What the user has to know about a file. Each entry begins with the path of a key."""

    def __init__(self) -> None:
        self.notes: list[str] = []
        self.unsupported: list[str] = []
        self.data_loss: list[str] = []
        """Unsupported mounts that cannot be ignored, because a service would write its data into its container."""

    def forget(self, path: str) -> None:
        """Of a part of the file that is not deployed."""
        for findings in (self.notes, self.unsupported, self.data_loss):
            findings[:] = [entry for entry in findings if not entry.startswith((f"{path}.", f"{path}:"))]


class Section:
    """A mapping in the document. Accessors return an empty value for a missing key, and raise InvalidArgument for a
    value of the wrong form."""

    def __init__(self, values: Mapping[str, Any] | None, findings: Findings, path: str = "") -> None:
        self._values = values or {}
        self.findings = findings
        self.path = path
        self._read: set[str] = set()
        self._children: dict[str, Section] = {}

    def __contains__(self, key: str) -> bool:
        return self._values.get(key) is not None

    def __bool__(self) -> bool:
        return bool(self._values)

    def get(self, key: str, default: Any = None) -> Any:
        self._read.add(key)
        value = self._values.get(key)
        return default if value is None else value

    def text(self, key: str, default: str = "") -> str:
        return str(self.get(key, default))

    def get_flag(self, key: str, default: bool = False) -> bool:
        return self.get(key, default) in (True, "true")

    def get_texts(self, key: str) -> list[str]:
        value = self.get(key, [])
        return [str(item) for item in value] if isinstance(value, list) else [str(value)]

    def get_pairs(self, key: str) -> dict[str, str]:
        """Without the entries that have no value."""
        return {name: str(value) for name, value in self.get(key, {}).items() if value is not None}

    def get_number(self, key: str, default: float = 0) -> float:
        try:
            return float(self.get(key, default))
        except TypeError, ValueError:
            raise self.invalid_key_error(key, "it must be a number") from None

    def get_integer(self, key: str, default: int = 0) -> int:
        return int(self.get_number(key, default))

    def optional_integer(self, key: str) -> int | None:
        return self.get_integer(key) if key in self else None

    def size(self, key: str) -> int:
        text = self.text(key, "0")
        if (size_bytes := -1 if text == "-1" else parse_byte_size(text)) is None:
            raise self.invalid_key_error(key, "it must be a size such as 64m")
        return size_bytes

    def get_duration(self, key: str) -> int | None:
        """In nanoseconds."""
        try:
            return parse_duration(self.text(key)) if key in self else None
        except ValueError:
            raise self.invalid_key_error(key, "it must be a duration such as 1m30s") from None

    def get_mode(self, key: str, default: int) -> int:
        """File permissions. Compose writes a number or, since 2.34, octal text."""
        value = self.get(key, default)
        try:
            return int(value, 8) if isinstance(value, str) else int(value)
        except ValueError:
            raise self.invalid_key_error(key, "it must be permissions such as 0440") from None

    def get_section(self, key: str) -> Section:
        return self._get_child(key, self.get(key))

    def get_sections(self, key: str) -> list[Section]:
        return [self._get_child(f"{key}[{at}]", item) for at, item in enumerate(self.get(key, []))]

    def get_named_sections(self, key: str) -> dict[str, Section]:
        return {name: self._get_child(f"{key}.{name}", item) for name, item in self.get(key, {}).items()}

    def section_of(self, key: str, name: str) -> Section:
        """One entry of `get_named_sections`. The others are not checked for unread keys."""
        return self._get_child(f"{key}.{name}", self.get(key, {}).get(name))

    def _get_child(self, key: str, values: Any) -> Section:
        if values is not None and not isinstance(values, Mapping):
            raise self.invalid_key_error(key, "it must be a mapping")
        return self._children.setdefault(key, Section(values, self.findings, self._key_path(key)))

    def _key_path(self, key: str) -> str:
        return ".".join(filter(None, (self.path, key)))

    def invalid_key_error(self, key: str, reason: str) -> InvalidArgument:
        return InvalidArgument(f"cannot deploy {self._key_path(key)}: {reason}")

    def note(self, key: str, text: str) -> None:
        self._read.add(key)
        self.findings.notes.append(f"{self._key_path(key)}: {text}")

    def refuse(self, key: str, reason: str, *, has_data: bool = False) -> None:
        self._read.add(key)
        (self.findings.data_loss if has_data else self.findings.unsupported).append(f"{self._key_path(key)}: {reason}")

    def ignore_rest(self) -> None:
        """No key of this mapping counts as unread."""
        self._read.update(self._values)

    def unread(self) -> Iterator[str]:
        """The paths of keys that nobody has read, here and below. Extensions (`x-`) are the user's own."""
        for key, value in self._values.items():
            if key not in self._read and not key.startswith("x-") and value not in (None, {}, []):
                yield self._key_path(key)
        for child in self._children.values():
            yield from child.unread()
