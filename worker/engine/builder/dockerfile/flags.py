"""The flags of instructions and their parser. Pure."""

import msgspec

from worker.engine.builder.dockerfile.goformat import go_quote
from worker.engine.builder.dockerfile.mountflags import has_only_known_keys
from worker.engine.builder.dockerfile.words import unquote_flag

FLAGS: dict[str, tuple[str, ...]] = {
    "ADD": ("chown", "chmod", "checksum", "exclude", "keep-git-dir", "link", "unpack"),
    "COPY": ("chown", "chmod", "exclude", "from", "link", "parents"),
    "FROM": ("platform",),
    "HEALTHCHECK": ("interval", "timeout", "start-period", "start-interval", "retries"),
    "RUN": ("mount", "network", "security"),
}
_MANY = frozenset({"exclude", "mount"})
"""May be given more than once."""
_YES_OR_NO = frozenset({"keep-git-dir", "link", "parents", "unpack"})
"""Need no value."""


class BadFlag(ValueError):
    """`legacy_message`: the message for API 1.24, if it differs."""

    def __init__(self, message: str, legacy_message: str = "") -> None:
        super().__init__(message)
        self.legacy_message = legacy_message


class Flags(msgspec.Struct):
    """The flags of one instruction."""

    one: dict[str, str] = msgspec.field(default_factory=dict)
    """Flags with one value. A flag without a value is `true` or `false`."""
    many: dict[str, list[str]] = msgspec.field(default_factory=dict)

    def add(self, instruction: str, word: str, escape: str) -> None:
        """Take `--name=value`. Raises BadFlag."""
        name, equals, value = unquote_flag(word[2:], escape).partition("=")
        # A pattern loses its quotes with its expansion. In `type=bind,"target=/a,b"` they keep a field together.
        if name == "exclude" or (name == "mount" and not has_only_known_keys(value)):
            value = word.partition("=")[2]
        if name not in FLAGS.get(instruction, ()):
            raise BadFlag(f"unknown flag: {name}", f"Unknown flag: {name}")
        if name in _YES_OR_NO:
            value = value.lower() if equals else "true"
            if value not in ("true", "false"):
                raise BadFlag(f"expecting boolean value for flag {name}, not: {value}")
        elif not equals:
            raise BadFlag(f"Missing a value on flag: {name}")
        if name in _MANY:
            self.many.setdefault(name, []).append(value)
            return
        if name in self.one:
            raise BadFlag(f"Duplicate flag specified: {name}")
        if name == "security" and value != "sandbox":
            raise BadFlag(f"security mode {go_quote(value)} is not offered: only sandbox is")
        if name == "network" and value not in ("default", "none", "host"):
            raise BadFlag(f"invalid network mode: {go_quote(value)}")
        self.one[name] = value
