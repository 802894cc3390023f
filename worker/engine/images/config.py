"""An image's settings for its containers: `config` in the image's JSON. Pure.

Invariant: stored settings have the same types as a container's record, so no image can make an unreadable record.

Settings travel as objects of JSON, not as `Settings`: an image's id depends on the fields present in its JSON.
"""

from collections.abc import Mapping
from typing import Annotated, Any

import msgspec

from api.errors import InvalidArgument
from api.types.base import Api
from api.types.container import Empty
from worker.engine.images import documents

Number = Annotated[int, msgspec.Meta(ge=-(1 << 63), le=(1 << 63) - 1)]


class Healthcheck(Api, omit_defaults=True, kw_only=True):
    """An image's health check."""

    test: list[str] | None = None
    interval: Number = 0
    timeout: Number = 0
    start_period: Number = 0
    start_interval: Number = 0
    retries: Number = 0


class Settings(Api, kw_only=True):
    """Every field of `config`, with its default, in Docker's order."""

    hostname: str = ""
    domainname: str = ""
    user: str = ""
    attach_stdin: bool = False
    attach_stdout: bool = False
    attach_stderr: bool = False
    exposed_ports: dict[str, Empty] | None = None
    tty: bool = False
    open_stdin: bool = False
    stdin_once: bool = False
    env: list[str] | None = None
    cmd: list[str] | str | None = None
    healthcheck: Healthcheck | None = None
    args_escaped: bool = False
    image: str = ""
    volumes: dict[str, Empty] | None = None
    working_dir: str = ""
    entrypoint: list[str] | str | None = None
    network_disabled: bool = False
    mac_address: str = ""
    on_build: list[str] | None = None
    labels: dict[str, str] | None = None
    stop_signal: str | int = ""
    stop_timeout: Number | None = None
    shell: list[str] | None = None
    publish_service: str = ""


_COMMANDS = ("Cmd", "Entrypoint")
MAY_LACK = (
    "ExposedPorts",
    "Healthcheck",
    "ArgsEscaped",
    "NetworkDisabled",
    "MacAddress",
    "StopSignal",
    "StopTimeout",
    "Shell",
    "PublishService",
)
"""Fields left out while they have their default."""


def default_settings(*more: str) -> dict[str, Any]:
    """The settings of an image without any. `more`: fields present all the same."""
    every = msgspec.to_builtins(Settings())
    return {key: value for key, value in every.items() if key in more or key not in MAY_LACK}


def parse_settings(config: Mapping[str, Any], what: str) -> dict[str, Any]:
    """The given fields of an image's `config`, by their proper names and types. Unknown fields are left out. Raises
    InvalidArgument as `documents.decode`."""
    try:
        raw = msgspec.json.encode(config)
    except RecursionError as error:
        raise InvalidArgument(f"invalid {what}: {error}") from error
    settings = msgspec.to_builtins(documents.decode(raw, Settings, what))
    for command in _COMMANDS:
        if isinstance(settings[command], str):
            settings[command] = [settings[command]]
    settings["StopSignal"] = str(settings["StopSignal"])
    present_keys = {key.casefold() for key in config}
    return {key: value for key, value in settings.items() if key.casefold() in present_keys}


def readable_settings(config: Mapping[str, Any]) -> tuple[dict[str, Any], list[str]]:
    """As `parse_settings`, but wrong fields are left out and named: for stored images."""
    valid: dict[str, Any] = {}
    dropped = []
    for key, value in config.items():
        try:
            valid |= parse_settings({key: value}, "field")
        except InvalidArgument:
            dropped.append(key)
    return valid, dropped
