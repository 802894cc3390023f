"""The facts about a container that a log driver adds to each line: its tag, and the chosen labels and variables.

Pure. A tag is a template of Go.
"""

import json
import re
from collections.abc import Callable, Mapping, Sequence
from typing import Final

import msgspec

from api.errors import InvalidArgument
from base import regex
from base.gotemplate import Failed, Record, TemplateError, Unreadable, fill

DEFAULT_TAG = "{{.ID}}"


class ContainerInfo(msgspec.Struct, frozen=True):
    """A container, as its log driver knows it."""

    id: str
    name: str
    image: str
    """The user's name for the image."""
    image_id: str
    command: Sequence[str]
    """Program and arguments."""
    created: str
    """RFC 3339 with nanoseconds."""
    hostname: str
    """The host's name."""
    pid: int
    """The daemon's pid, carried by syslog lines."""
    tag: str = ""
    extra: Mapping[str, str] = msgspec.field(default_factory=dict)
    """The labels and variables chosen by the options."""
    options: Mapping[str, str] = msgspec.field(default_factory=dict)
    """The log driver's."""
    labels: Mapping[str, str] = msgspec.field(default_factory=dict)
    env: Sequence[str] = ()


def select_attributes(options: Mapping[str, str], labels: Mapping[str, str], env: Sequence[str]) -> dict[str, str]:
    """The labels and variables chosen by `labels`, `labels-regex`, `env` and `env-regex`."""
    variables = dict(entry.split("=", 1) for entry in env if "=" in entry)
    return _select_values(options, "labels", labels) | _select_values(options, "env", variables)


def _select_values(options: Mapping[str, str], name: str, values: Mapping[str, str]) -> dict[str, str]:
    names = {part.strip() for part in options.get(name, "").split(",")}
    pattern = options.get(f"{name}-regex", "")
    return {key: value for key, value in values.items() if key in names or (pattern and regex.finds(pattern, key))}


def to_plugin_record(about: ContainerInfo) -> Record:
    """The facts for a log driver that is a plugin."""
    return Record(
        Config=_Entries(about.options),
        ContainerID=about.id,
        ContainerName=f"/{about.name}",
        ContainerEntrypoint=about.command[0],
        ContainerArgs=list(about.command[1:]),
        ContainerImageID=about.image_id,
        ContainerImageName=about.image,
        ContainerCreated=about.created,
        ContainerEnv=list(about.env),
        ContainerLabels=_Entries(about.labels),
        LogPath="",
        DaemonName="docker",
    )


def render_tag(template: str, about: ContainerInfo) -> str:
    """The tag from a template. Raises InvalidArgument, in the words of Go's templates."""
    extra = _Entries(about.extra)
    known = Record(
        **to_plugin_record(about),
        ExtraAttributes=lambda change: extra,
        Hostname=about.hostname,
        Command=" ".join(about.command),
        ID=about.id[:12],
        FullID=about.id,
        Name=about.name,
        ImageID=about.image_id[:12],
        ImageFullID=about.image_id,
        ImageName=about.image,
    )
    try:
        return fill(template or DEFAULT_TAG, known, _FUNCTIONS)
    except Unreadable as error:
        raise InvalidArgument(f"template: log-tag:1: {error.reason}") from None
    except TemplateError as error:
        action, why = error.action, error.reason
        if re.fullmatch(r"\.\w+", action):
            why = f"can't evaluate field {action[1:]} in type *logger.Info"
        where = f'template: log-tag:1:{error.start + 2}: executing "log-tag" at <{action}>'
        raise InvalidArgument(f"{where}: {why}") from None


class _Entries(dict[str, str]):
    """A map whose absent entries have no value."""

    def __missing__(self, key: str) -> None:
        return None


def _make_text_function(function: Callable[..., object]) -> Callable[..., object]:
    """The function for a text first."""

    def call_checked(text: object, *others: object) -> object:
        try:
            return function(text, *others)
        except AttributeError, TypeError, ValueError:
            raise Failed("wrong type of argument") from None

    return call_checked


def _truncate(text: str, length: int) -> str:
    return text[: max(length, 0)]


def _pad(text: str, before: int, after: int) -> str:
    if max(before, after) > PADDING_MAX:
        raise Failed(f"more than {PADDING_MAX} spaces")
    return f"{' ' * before}{text}{' ' * after}" if text else text


PADDING_MAX: Final = 1000
_FUNCTIONS: Final = {
    "json": lambda value: json.dumps(value, ensure_ascii=False, separators=(",", ":"), default=str),
    "split": _make_text_function(lambda text, separator: text.split(separator) if separator else list(text)),
    "join": _make_text_function(lambda texts, separator: separator.join(texts)),
    "title": _make_text_function(lambda text: re.sub(r"(?<!\w)\w", lambda match: match[0].upper(), text)),
    "lower": _make_text_function(str.lower),
    "upper": _make_text_function(str.upper),
    "pad": _make_text_function(_pad),
    "truncate": _make_text_function(_truncate),
}
"""The functions that dockerd offers for tags."""
