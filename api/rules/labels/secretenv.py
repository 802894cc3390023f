"""The labels `shoal.env.NAME=SECRET`: secrets as environment variables. Pure.

The leader resolves them into `ContainerSpec.secret_env`. So a change replaces the tasks, and rolls back with them.
"""

import re
from collections.abc import Mapping
from typing import Final

from api.errors import InvalidArgument
from api.types.swarm import ServiceSpec

PREFIX: Final = "shoal.env."
ID_PREFIX: Final = "env:"
"""Marks the secrets that a node gets for variables. It finds them by name, and a config may have the same name."""
ENTRY_BYTES_MAX: Final = 128 * 1024 - 1
"""The kernel's limit for `NAME=VALUE`."""
_NAME: Final = re.compile(r"[A-Za-z_][A-Za-z0-9_.-]{0,254}")


def secrets_by_variable(labels: Mapping[str, str]) -> dict[str, str]:
    """The names of secrets, by variable."""
    return {name.removeprefix(PREFIX): secret for name, secret in labels.items() if name.startswith(PREFIX)}


def check(spec: ServiceSpec) -> None:
    """Raises InvalidArgument."""
    plain = {entry.partition("=")[0] for entry in spec.task_template.container_spec.env}
    for name, secret in secrets_by_variable(spec.labels).items():
        if not _NAME.fullmatch(name):
            raise InvalidArgument(
                f"label {PREFIX}{name[:80]}: a variable's name has letters, digits, _, . and -, and begins with a "
                "letter or _"
            )
        if not secret:
            raise InvalidArgument(f"label {PREFIX}{name}: expected the name of a secret")
        if name in plain:
            raise InvalidArgument(
                f"label {PREFIX}{name}: the service's environment sets {name} too: remove one of them"
            )


def value_of(name: str, data: bytes) -> str:
    """Without the line end that `echo` and editors add. Raises InvalidArgument, never with any of the data."""
    data = data.removesuffix(b"\r\n") if data.endswith(b"\r\n") else data.removesuffix(b"\n")
    try:
        value = data.decode()
    except UnicodeDecodeError:
        value = "\0"
    if "\0" in value or len(name) + 1 + len(data) > ENTRY_BYTES_MAX:
        raise InvalidArgument(
            f"label {PREFIX}{name}: a variable needs UTF-8 text of less than 128 KiB without NUL characters: "
            "mount this secret as a file"
        )
    return value
