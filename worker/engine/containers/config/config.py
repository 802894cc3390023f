"""The configuration of a new container: the client's, completed by the image's. Pure (v1.24 "Create a container")."""

import posixpath
import re
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from msgspec import UNSET

from api.errors import InvalidArgument
from api.types.container import ContainerConfig, CreateBody, Empty, HealthConfig
from base import decoding
from base.ranges import union
from worker.engine.containers.config.binds import check_destination, check_path
from worker.engine.containers.config.signals import parse_signal

HOSTNAME_LENGTH_MAX = 64
"""The kernel's."""
CONSOLE_MAX = 65535
"""The kernel keeps a terminal's height and width in 16 bits."""
HEALTH_TIME_NS_MIN = 1_000_000
_HOSTNAME = re.compile(r"[^\x00-\x1f\x7f]+")
"""Anything that fits on a line of the container's hosts file: many names in use have underscores."""
_PORT = re.compile(r"(\d{1,5})(?:-(\d{1,5}))?(?:/(tcp|udp|sctp))?", re.IGNORECASE)


def merge_config(body: CreateBody, image: Mapping[str, Any]) -> ContainerConfig:
    """The configuration of a new container. `image` is the `config` object of the image's JSON.

    Raises InvalidArgument naming the field.
    """
    entrypoint, cmd = _merge_command(body, image)
    config = ContainerConfig(
        hostname=body.hostname,
        domainname=body.domainname,
        user=body.user or str(image.get("User") or ""),
        attach_stdin=body.attach_stdin,
        attach_stdout=body.attach_stdout,
        attach_stderr=body.attach_stderr,
        exposed_ports=_to_json_set(
            {*_expand_ports(image.get("ExposedPorts") or {}), *_expand_ports(body.exposed_ports or {})}
        ),
        tty=body.tty,
        open_stdin=body.open_stdin,
        stdin_once=body.stdin_once,
        env=merge_env(body.env, image.get("Env") or []) if body.env else image.get("Env"),
        cmd=cmd,
        healthcheck=_merge_health(body.healthcheck, image.get("Healthcheck")),
        image=body.image,
        volumes=_to_json_set(_check_volumes({**(image.get("Volumes") or {}), **(body.volumes or {})})),
        working_dir=_clean_directory(body.working_dir or str(image.get("WorkingDir") or "")),
        entrypoint=entrypoint,
        network_disabled=body.network_disabled,
        mac_address=body.mac_address,
        on_build=body.on_build,
        labels={**(image.get("Labels") or {}), **(body.labels or {})},
        stop_signal=body.stop_signal or str(image.get("StopSignal") or ""),
        # An image has none: what a commit keeps of its container's settings is not inherited.
        stop_timeout=body.stop_timeout if isinstance(body.stop_timeout, int) else UNSET,
        shell=body.shell or None,
    )
    check_config(config)
    return config


def check_command(config: ContainerConfig) -> None:
    """Raises InvalidArgument if neither the request nor the image has a command."""
    if not command_line(config):
        raise InvalidArgument("no command specified", legacy_message="No command specified")


def check_own(config: ContainerConfig) -> None:
    """Check the settings of a request, before anybody looks for its image. Raises InvalidArgument."""
    check_config(config)
    if config.healthcheck is not None:
        _check_health(config.healthcheck)


def check_config(config: ContainerConfig) -> None:
    """Raises InvalidArgument if no container can have these settings."""
    if config.working_dir and not config.working_dir.startswith("/"):
        raise InvalidArgument(
            f"the working directory '{config.working_dir}' is invalid, it needs to be an absolute path"
        )
    if config.stop_signal:
        parse_signal(config.stop_signal)
    for entry in config.env or []:
        if not entry or entry.startswith("=") or "\0" in entry:
            raise InvalidArgument(f"invalid environment variable: {entry}")
    if config.hostname and (len(config.hostname) > HOSTNAME_LENGTH_MAX or not _HOSTNAME.fullmatch(config.hostname)):
        raise InvalidArgument(f"invalid hostname format: {config.hostname}")


def command_line(config: ContainerConfig) -> list[str]:
    """Entrypoint and command as one argument list."""
    return [*(config.entrypoint or []), *(config.cmd or [])]


def as_list(words: list[str] | str | None) -> list[str] | None:
    """A command given as a string is a single word."""
    return [words] if isinstance(words, str) else words


def _merge_command(body: CreateBody, image: Mapping[str, Any]) -> tuple[list[str] | None, list[str] | None]:
    """Entrypoint and command. The client's entrypoint drops the image's command; an entrypoint of a single empty word
    drops the image's entrypoint."""
    entrypoint, cmd = as_list(body.entrypoint), as_list(body.cmd)
    if not entrypoint:
        cmd = cmd or image.get("Cmd")
        entrypoint = image.get("Entrypoint") if entrypoint is None else entrypoint
    if entrypoint == [""]:
        entrypoint = None
    return list(entrypoint) if entrypoint is not None else None, list(cmd) if cmd is not None else None


def merge_env(own: Iterable[str], inherited: Iterable[str]) -> list[str]:
    """`own` wins by name. A name without `=` stays: the variable is removed at the start."""
    own = list(own)
    names = {entry.partition("=")[0] for entry in own}
    return own + [entry for entry in inherited if entry.partition("=")[0] not in names]


def parse_port(text: str) -> list[str]:
    """`80`, `80/udp` or `8000-8002/tcp` as single `port/protocol` keys. Raises InvalidArgument."""
    ports, protocol = _parse_port_range(text)
    return [f"{port}/{protocol}" for port in ports]


def _parse_port_range(text: str) -> tuple[range, str]:
    match = _PORT.fullmatch(text)
    if match is None:
        raise InvalidArgument(f"Invalid port specification: {text!r}")
    first, last = int(match[1]), int(match[2] or match[1])
    if not 1 <= first <= last <= 65535:
        raise InvalidArgument(f"Invalid port specification: {text!r}")
    return range(first, last + 1), (match[3] or "tcp").lower()


def _expand_ports(ports: Iterable[str]) -> list[str]:
    ranges: dict[str, list[range]] = {}
    for numbers, protocol in map(_parse_port_range, ports):
        ranges.setdefault(protocol, []).append(numbers)
    return [f"{port}/{protocol}" for protocol in ranges for port in union(ranges[protocol])]


def _clean_directory(path: str) -> str:
    """The path, cleaned. A relative path stays relative, and is refused later."""
    return posixpath.normpath("/" + check_path(path).lstrip("/")) if path.startswith("/") else path


def _check_volumes(volumes: Iterable[str]) -> list[str]:
    return [check_destination(path, path, "volume") for path in volumes]


def _to_json_set(keys: Iterable[str]) -> dict[str, Empty] | None:
    return {key: Empty() for key in sorted(keys)} or None


def _merge_health(own: HealthConfig | None, image: Mapping[str, Any] | None) -> HealthConfig | None:
    """The image's check fills fields in which the client's check has 0. The test `NONE` stays, and switches the check
    off."""
    inherited = decoding.convert(image, HealthConfig) if image else None
    if own is None:
        return inherited
    _check_health(own)
    if inherited is None:
        return own
    fields = {name: getattr(own, name) or getattr(inherited, name) for name in HealthConfig.__struct_fields__}
    return HealthConfig(**fields)


def check_console_size(size: Sequence[int] | None) -> None:
    """Height and width, or nothing. Raises InvalidArgument."""
    if size and (len(size) != 2 or not all(0 <= one <= CONSOLE_MAX for one in size)):
        raise InvalidArgument(f"ConsoleSize: {list(size)} is not a height and a width of at most {CONSOLE_MAX}")


def _check_health(health: HealthConfig) -> None:
    for field, value in (
        ("Interval", health.interval),
        ("Timeout", health.timeout),
        ("StartPeriod", health.start_period),
        ("StartInterval", health.start_interval),
    ):
        if value != 0 and value < HEALTH_TIME_NS_MIN:
            raise InvalidArgument(f"{field} in Healthcheck cannot be less than 1ms")
    if health.retries < 0:
        raise InvalidArgument("Retries in Healthcheck cannot be negative")
