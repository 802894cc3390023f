"""Parameters common to several areas."""

from aiohttp import web

from api.errors import InvalidArgument
from api.server.http import is_admin, is_first, query_flag, query_integer, query_text
from api.types.stream import AttachOptions, LogOptions
from base.clock import parse_time
from base.text import parse_whole_number


def parse_boolean(request: web.Request, name: str) -> bool:
    """A strict boolean. Raises InvalidArgument for other words; for API 1.24 they are true."""
    if is_first(request):
        return query_flag(request, name)
    value = query_text(request, name)
    if value.lower() not in ("", "0", "1", "f", "t", "false", "true"):
        raise InvalidArgument(f"invalid value for {name}: {value[:40]}")
    return value.lower() in ("1", "t", "true")


def parse_timestamp(request: web.Request, name: str) -> int:
    """A time in the query, in nanoseconds; 0 without the parameter. Raises InvalidArgument."""
    value = query_text(request, name)
    try:
        return parse_time(value) if value else 0
    except ValueError:
        raise InvalidArgument(f"invalid value for {name}: {value!r} is not a timestamp") from None


def log_options(request: web.Request) -> LogOptions:
    """The query of logs. Raises InvalidArgument."""
    stdout, stderr = query_flag(request, "stdout"), query_flag(request, "stderr")
    if not (stdout or stderr):
        raise InvalidArgument("Bad parameters: you must choose at least one stream")
    tail = parse_whole_number(query_text(request, "tail"))
    return LogOptions(
        stdout=stdout,
        stderr=stderr,
        follow=query_flag(request, "follow"),
        timestamps=query_flag(request, "timestamps"),
        details=query_flag(request, "details") and is_admin(request),  # `--log-opt env` puts variables there
        since_ns=parse_timestamp(request, "since"),
        until_ns=parse_timestamp(request, "until"),
        tail=-1 if tail is None else tail,
    )


def attach_options(request: web.Request, *, raw: bool = False) -> AttachOptions:
    """The query of both kinds of attach."""
    return AttachOptions(
        logs=query_flag(request, "logs"),
        stream=query_flag(request, "stream"),
        stdin=query_flag(request, "stdin"),
        stdout=query_flag(request, "stdout"),
        stderr=query_flag(request, "stderr"),
        detach_keys=query_text(request, "detachKeys"),
        raw=raw,
    )


def parse_terminal_size(request: web.Request) -> tuple[int, int]:
    """`h` and `w`, both needed. Raises InvalidArgument."""
    height, width = query_integer(request, "h"), query_integer(request, "w")
    if height is None or width is None:
        raise InvalidArgument("h and w: the height and width in characters are needed")
    for name, value in (("height", height), ("width", width)):
        if not 0 <= value < 1 << 32:
            raise InvalidArgument(f'invalid resize {name} "{value}": value out of range')
    return height, width


def required_version(request: web.Request) -> int:
    """The `version` of the object to be updated. Raises InvalidArgument if it is missing."""
    version = query_integer(request, "version")
    if version is None or version < 0:
        raise InvalidArgument("the query parameter version is required: the version number of the object to update")
    return version
