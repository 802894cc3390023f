"""Log drivers and their options, checked at the creation of a container, with dockerd's texts. Looks at no network.

Every driver but `none` writes Docker's json-file form. Remote drivers send from this file, and `docker logs` reads it
unless `cache-disabled` says no.
"""

import os
import re
import ssl
from collections.abc import Callable, Mapping
from urllib.parse import SplitResult, urlsplit

from api.errors import InvalidArgument, NotFound
from api.types.container import LogConfig
from api.wire.booleans import FALSE, TRUE, parse_bool
from base import regex, tlsclient
from base.clock import NS, parse_duration
from base.text import parse_byte_size as parse_size
from base.text import parse_whole_number

LOCAL = ("json-file", "local", "none")
REMOTE = ("syslog", "gelf", "fluentd", "journald", "splunk")
DRIVERS = (*LOCAL, *REMOTE)
"""All other names are those of plugins."""
SPOOL_FILES, SPOOL_BYTES = 5, 20 * 1024 * 1024
"""Size of the log file for a remote driver until its lines are sent, and for `local` for good, by default: as with
dockerd."""
ROTATED_FILES, ROTATED_SIZE = 5, "50m"
"""The default rotation of json-file logs."""

_DETAILS = frozenset({"labels", "labels-regex", "env", "env-regex", "tag"})
_GENERAL = frozenset(
    {"mode", "max-buffer-size", "cache-disabled", "cache-max-size", "cache-max-file", "cache-compress"}
)
_OWN: dict[str, frozenset[str]] = {
    "json-file": _DETAILS | {"max-size", "max-file", "compress"},
    "local": frozenset({"max-size", "max-file", "compress"}),
    "syslog": _DETAILS
    | {
        "syslog-address",
        "syslog-facility",
        "syslog-format",
        "syslog-tls-ca-cert",
        "syslog-tls-cert",
        "syslog-tls-key",
        "syslog-tls-skip-verify",
    },
    "gelf": _DETAILS
    | {
        "gelf-address",
        "gelf-compression-type",
        "gelf-compression-level",
        "gelf-tcp-max-reconnect",
        "gelf-tcp-reconnect-delay",
    },
    "fluentd": _DETAILS
    | {
        "fluentd-address",
        "fluentd-async",
        "fluentd-async-connect",
        "fluentd-async-reconnect-interval",
        "fluentd-buffer-limit",
        "fluentd-max-retries",
        "fluentd-request-ack",
        "fluentd-retry-wait",
        "fluentd-sub-second-precision",
        "fluentd-write-timeout",
    },
    "journald": _DETAILS,
    "splunk": _DETAILS
    | {
        f"splunk-{name}"
        for name in (
            *("url", "token", "source", "sourcetype", "index", "capath", "caname", "insecureskipverify", "format"),
            *("verify-connection", "gzip", "gzip-level", "index-acknowledgment"),
        )
    },
}
_TRANSPORTS = ("tcp", "tcp+tls", "udp", "unix", "unixgram")
_NAMED = ("kern", "user", "mail", "daemon", "auth", "syslog", "lpr", "news", "uucp", "cron", "authpriv", "ftp")
FACILITIES = {name: number for number, name in enumerate(_NAMED)} | {f"local{n}": 16 + n for n in range(8)}
SYSLOG_FORMATS = ("", "rfc3164", "rfc5424", "rfc5424micro")


def _raise_no_plugin(name: str) -> None:
    raise NotFound(f'error looking up logging plugin {name}: plugin "{name}" not found')


def log_config(
    wanted: LogConfig, default: LogConfig | None = None, find_plugin: Callable[[str], object] = _raise_no_plugin
) -> LogConfig:
    """With the default driver filled in. The default driver's options fill gaps if `wanted` names the same driver.

    Args:
        find_plugin: raises NotFound for a driver that is no plugin, either.

    Raises: InvalidArgument for an unknown driver or option.
    """
    kind = wanted.type or (default.type if default is not None else "") or "json-file"
    options = dict(wanted.config or {})
    if default is not None and default.type == kind:
        options = {**(default.config or {}), **options}
    if kind not in DRIVERS:
        try:
            find_plugin(kind)
        except NotFound as error:
            raise InvalidArgument(
                error.message, legacy_message=f"logger: no log driver named '{kind}' is registered"
            ) from None
    if kind != "none":
        _check_general(options)
    if kind in _OWN:
        own = {name: value for name, value in options.items() if name not in _GENERAL}
        for name in own:
            if name not in _OWN[kind]:
                quoted = f'"{name}"' if kind == "gelf" else f"'{name}'"
                legacy_message = f"unknown log opt {quoted} for {kind} log driver"
                message = f"unknown log opt {quoted} for log driver {kind}" if kind == "local" else legacy_message
                raise InvalidArgument(message, legacy_message=legacy_message)
        if kind in _CHECKS:
            _CHECKS[kind](own)
    return LogConfig(type=kind, config=options)


def check_files(config: LogConfig) -> None:
    """Raises InvalidArgument for odd settings of the log file, of which dockerd hears at the container's start."""
    if config.type in ("json-file", "local"):
        _check_details(config.config or {})
        log_file_limits(config)


def _check_general(options: Mapping[str, str]) -> None:
    mode = options.get("mode", "")
    if mode not in ("", "blocking", "non-blocking"):
        raise InvalidArgument(f"logger: logging mode not supported: {mode}")
    if "max-buffer-size" in options:
        if mode != "non-blocking":
            raise InvalidArgument("logger: max-buffer-size option is only supported with 'mode=non-blocking'")
        _check_size("error parsing option max-buffer-size: ", options["max-buffer-size"])
    disabled = options.get("cache-disabled", "0")
    if disabled not in TRUE + FALSE:
        raise InvalidArgument(f"invalid value for option cache-disabled: {disabled}")
    log_limits(options, cache=True)


def is_remote(config: LogConfig) -> bool:
    """Whether the driver sends the lines elsewhere."""
    return config.type not in LOCAL


def is_readable(config: LogConfig) -> bool:
    """Whether `docker logs` may read the log."""
    if config.type == "none":
        return False
    return not is_remote(config) or (config.config or {}).get("cache-disabled", "0") in FALSE


def log_limits(options: Mapping[str, str], *, cache: bool = False) -> tuple[int, int]:
    """(`max-size` in bytes, 0 for no rotation; `max-file`), or the same of a remote driver's cache. Raises
    InvalidArgument."""
    prefix = "cache-" if cache else ""
    size = options.get(f"{prefix}max-size", "")
    largest = SPOOL_BYTES if cache else 0
    if size and size != "-1":
        largest = parse_size(size, base=1000) or 0  # dockerd's units for log files are decimal
        if largest == 0:
            raise InvalidArgument(f"invalid value for {prefix}max-size: {size!r}")
    files = parse_whole_number(options.get(f"{prefix}max-file", str(SPOOL_FILES) if cache else "1"))
    if not files:
        raise InvalidArgument(f"{prefix}max-file cannot be less than 1")
    if bool_option(options, f"{prefix}compress") and not cache and not (largest and files > 1):
        raise InvalidArgument("compress cannot be true when max-file is less than 2 or max-size is not set")
    return largest, files


def log_file_limits(config: LogConfig) -> tuple[int, int]:
    """The rotation of the log file: (bytes, files)."""
    options = config.config or {}
    if config.type == "json-file" and not options.get("max-size"):
        options = {"max-file": str(ROTATED_FILES), **options, "max-size": ROTATED_SIZE}
    if config.type == "local":
        options = {"max-size": str(SPOOL_BYTES), "max-file": str(SPOOL_FILES), **options}
    return log_limits(options, cache=is_remote(config))


def _check_size(prefix: str, text: str) -> None:
    if parse_size(text) is None:
        raise InvalidArgument(f"{prefix}invalid size: '{text}'")


def bool_option(options: Mapping[str, str], name: str) -> bool:
    """A boolean option, false when absent. Raises InvalidArgument."""
    text = options.get(name, "")
    return bool(text) and parse_bool(name, text)


def duration_option(options: Mapping[str, str], name: str, default_s: float) -> float:
    """A duration in Go's form. Raises InvalidArgument."""
    text = options.get(name, "")
    if not text:
        return default_s
    try:
        return parse_duration(text) / NS
    except ValueError as error:
        raise InvalidArgument(f"{name}: {error}") from None


def _check_details(options: Mapping[str, str]) -> None:
    for name in ("labels-regex", "env-regex"):
        try:
            regex.compile_pattern(options.get(name, ""))
        except regex.BadPattern as error:
            raise InvalidArgument(f"{name}: {options[name]!r} is not a valid regular expression: {error}") from None


# --- single drivers -------------------------------------------------------------------------------------------------


def _parse_address(name: str, address: str) -> SplitResult:
    parts = urlsplit(address)
    if parts.scheme not in _TRANSPORTS or "://" not in address:
        raise InvalidArgument(f"{name} should be in form proto://address, got {address}")
    try:
        _ = parts.port
    except ValueError as error:
        raise InvalidArgument(f"{name}: {address}: {error}") from None
    return parts


def syslog_address(options: Mapping[str, str]) -> tuple[str, str, int]:
    """(transport, host or path, port); transport "" is the host's own syslog. Raises InvalidArgument."""
    address = options.get("syslog-address", "")
    if not address:
        return "", "", 0
    parts = _parse_address("syslog-address", address)
    if parts.scheme in ("unix", "unixgram"):
        return parts.scheme, parts.path, 0
    return parts.scheme, parts.hostname or "localhost", parts.port or 514


def syslog_tls_files(options: Mapping[str, str]) -> tuple[str, str, str]:
    """The paths of the CA certificate, the certificate and the key; each may be empty."""
    ca, certificate, key = (options.get(f"syslog-tls-{name}", "") for name in ("ca-cert", "cert", "key"))
    return ca, certificate, key


def syslog_tls(options: Mapping[str, str]) -> ssl.SSLContext:
    """Raises OSError, ValueError for unusable files."""
    return tlsclient.context_of_files(*syslog_tls_files(options), verify="syslog-tls-skip-verify" not in options)


def syslog_facility(options: Mapping[str, str]) -> int:
    """By name or number; daemon by default. Raises InvalidArgument."""
    text = options.get("syslog-facility", "") or "daemon"
    if text in FACILITIES:
        return FACILITIES[text]
    number = parse_whole_number(text)
    if number is not None and number <= max(FACILITIES.values()):
        return number
    raise InvalidArgument("invalid syslog facility")


def _check_syslog(options: Mapping[str, str]) -> None:
    _check_details(options)
    transport, path, _ = syslog_address(options)
    if transport.startswith("unix") and not os.path.exists(path):
        raise InvalidArgument(f"syslog-address: stat {path}: no such file or directory")
    syslog_facility(options)
    if options.get("syslog-format", "") not in SYSLOG_FORMATS:
        raise InvalidArgument("Invalid syslog format")


def gelf_address(options: Mapping[str, str]) -> tuple[str, str, int]:
    """(`udp` or `tcp`, host, port). Raises InvalidArgument."""
    address = options.get("gelf-address", "")
    if not address:
        raise InvalidArgument("gelf-address is a required parameter")
    parts = _parse_address("gelf-address", address)
    if parts.scheme not in ("udp", "tcp"):
        raise InvalidArgument("gelf: endpoint needs to be TCP or UDP")
    if not parts.hostname or not parts.port:
        raise InvalidArgument("gelf: please provide gelf-address as proto://host:port")
    return parts.scheme, parts.hostname, parts.port


def _check_gelf(options: Mapping[str, str]) -> None:
    _check_details(options)
    scheme, _, _ = gelf_address(options)
    level, kind = options.get("gelf-compression-level"), options.get("gelf-compression-type")
    if scheme == "tcp" and (level is not None or kind is not None):
        raise InvalidArgument("compression is only supported on UDP")
    if level is not None and not re.fullmatch(r"-1|[0-9]", level):
        raise InvalidArgument(f'unknown value "{level}" for log opt "gelf-compression-level" for gelf log driver')
    if kind is not None and kind not in ("gzip", "zlib", "none"):
        raise InvalidArgument(f'unknown value "{kind}" for log opt "gelf-compression-type" for gelf log driver')
    for name in ("gelf-tcp-max-reconnect", "gelf-tcp-reconnect-delay"):
        if name in options:
            if scheme == "udp":
                raise InvalidArgument(f'"{name}" is only valid for TCP')
            if not options[name].isdecimal():
                raise InvalidArgument(f'"{name}" must be a positive integer')


def fluentd_address(options: Mapping[str, str]) -> tuple[str, str, int]:
    """(`tcp` or `unix`, host or path, port). Raises InvalidArgument."""
    address = options.get("fluentd-address", "")
    scheme, separator, rest = address.partition("://")
    if not separator:
        scheme, rest = "tcp", address
    if scheme == "unix":
        if not rest.startswith("/"):
            raise InvalidArgument(f"invalid fluentd-address {address}: path is empty")
        return "unix", rest, 0
    if scheme != "tcp":
        raise InvalidArgument(f"unsupported scheme {scheme} in fluentd-address {address}")
    host, _, port = rest.rpartition(":") if ":" in rest else (rest, "", "24224")
    number = parse_whole_number(port)
    if number is None or number > 65535:
        raise InvalidArgument(f'invalid fluentd-address {address}: strconv.Atoi: parsing "{port}": invalid syntax')
    return "tcp", host or "127.0.0.1", number


def _check_fluentd(options: Mapping[str, str]) -> None:
    _check_details(options)
    fluentd_address(options)
    for name in ("fluentd-async", "fluentd-async-connect", "fluentd-request-ack", "fluentd-sub-second-precision"):
        bool_option(options, name)
    if {"fluentd-async", "fluentd-async-connect"} <= options.keys():
        raise InvalidArgument(
            "conflicting options: cannot specify both 'fluentd-async' and 'fluentd-async-connect"  # sic
        )
    if "fluentd-buffer-limit" in options:
        _check_size("fluentd-buffer-limit: ", options["fluentd-buffer-limit"])
    for name in ("fluentd-retry-wait", "fluentd-async-reconnect-interval", "fluentd-write-timeout"):
        duration_option(options, name, 1.0)
    retries = options.get("fluentd-max-retries", "0")
    if not retries.isdecimal():
        raise InvalidArgument(f'fluentd-max-retries: strconv.ParseUint: parsing "{retries}": invalid syntax')


_CHECKS = {
    "syslog": _check_syslog,
    "gelf": _check_gelf,
    "fluentd": _check_fluentd,
    "journald": _check_details,
    "splunk": _check_details,
}
