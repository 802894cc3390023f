"""The `shoal.http.*` labels that say what the proxy does with a route's requests, and the secrets that they name
(docs/reference/http-proxy.md). Pure."""

import re
from collections.abc import Callable, Mapping
from ipaddress import ip_network
from typing import Any, Final

from api.errors import InvalidArgument
from api.types.httpproxy import ForwardAuth, HttpPolicy, RateLimit
from base.text import decode_text_file, parse_byte_size

OFF: Final = "off"
ALLOW: Final = "allow"
BASIC_AUTH: Final = "basic-auth"
REDIRECT: Final = "redirect"
FORWARD_AUTH: Final = "forward-auth"
FORWARD_AUTH_HEADERS: Final = "forward-auth-headers"
MAINTENANCE_PAGE: Final = "maintenance-page"
HEADER: Final = "header."

SUBNETS_MAX: Final = 200
USERS_MAX: Final = 200
HEADERS_BYTES_MAX: Final = 4000
"""The headers of a route must fit into the part of a buffer that HAProxy reserves for changes."""
PAGE_BYTES_MAX: Final = 32 * 1024
BCRYPT_COST_MAX: Final = 10
"""A thread of the proxy serves no other request while it checks a password."""
IDENTITY_HEADERS: Final = (
    *("Remote-User", "Remote-Groups", "Remote-Email", "Remote-Name"),
    *("X-Auth-Request-User", "X-Auth-Request-Groups", "X-Auth-Request-Email", "X-Auth-Request-Preferred-Username"),
)
"""Those of Authelia and of oauth2-proxy."""

_DNS_LABEL = r"[a-z0-9](?:[a-z0-9-]{0,61}[a-z0-9])?"
HOST_PATTERN: Final = re.compile(rf"(?=.{{1,253}}\Z)(?:\*\.)?(?:{_DNS_LABEL}\.)*(?![0-9]+\Z){_DNS_LABEL}")
HEADER_PATTERN: Final = re.compile(
    r"(?!(?:content-length|transfer-encoding|connection|upgrade|keep-alive|te|trailer|host)\Z)[a-z][a-z0-9-]{0,63}",
    re.IGNORECASE | re.ASCII,
)
SERVICE_PATTERN: Final = re.compile(r"[a-z0-9][a-z0-9_.-]{0,62}")
_USER_NAME: Final = r"[A-Za-z0-9_][A-Za-z0-9_.@+-]{0,63}"
USER_PATTERN: Final = re.compile(
    rf"(?P<user>{_USER_NAME}):"
    r"(?P<hash>\$2[aby]\$(?P<cost>0[4-9]|[1-3][0-9])\$[./A-Za-z0-9]{53}"
    r"|\$5\$[./A-Za-z0-9]{1,16}\$[./A-Za-z0-9]{43}|\$6\$[./A-Za-z0-9]{1,16}\$[./A-Za-z0-9]{86})"
)
_PERIODS_S: Final = {"s": 1, "m": 60, "h": 3600}


class Options:
    """The labels of one route, by the last part of their names."""

    def __init__(self, labels: Mapping[str, tuple[str, str]]) -> None:
        """`labels`: the full name and the value of each."""
        self.labels = labels

    def read[T](self, option: str, parse: Callable[[str], T], default: T) -> T:
        """`parse` raises ValueError with what would be right. Raises InvalidArgument."""
        if option not in self.labels:
            return default
        name, value = self.labels[option]
        try:
            return parse(value)
        except ValueError as error:
            raise InvalidArgument(f"invalid label {name}={value[:300]!r}: {error}") from None


def parse_boolean(text: str) -> bool:
    if text not in ("true", "false"):
        raise ValueError("expected true or false")
    return text == "true"


def parse_subnet(text: str) -> str:
    """Raises ValueError."""
    try:
        if "%" not in text:
            return str(ip_network(text, strict=False))
    except ValueError:
        pass
    raise ValueError("expected an address or a subnet (example: 10.0.0.0/24)")


def _parse_subnets(text: str) -> tuple[str, ...]:
    words = text.split(",")
    if len(words) > SUBNETS_MAX:
        raise ValueError(f"the limit is {SUBNETS_MAX} subnets")
    return tuple(parse_subnet(word.strip()) for word in words)


def _make_reference_parser(kind: str) -> Callable[[str], str]:
    def parse(text: str) -> str:
        if not re.fullmatch(rf"{kind}:\S+", text):
            raise ValueError(f"expected {kind}:NAME")
        return text.partition(":")[2]

    return parse


def _forward_auth(text: str) -> ForwardAuth:
    match = re.fullmatch(r"service:([^/]+)(/[!-~]{0,1000})", text)
    if match is None or not SERVICE_PATTERN.fullmatch(match[1].lower()):
        raise ValueError("expected service:NAME/PATH (example: service:auth_authelia/api/authz/forward-auth)")
    return ForwardAuth(service=match[1].lower(), path=match[2])


def _header_names(text: str) -> tuple[str, ...]:
    names = tuple(word.strip() for word in text.split(","))
    if len(names) > 20 or not all(map(HEADER_PATTERN.fullmatch, names)):
        raise ValueError("expected up to 20 header names, separated by commas (example: Remote-User, Remote-Email)")
    return names


def _parse_host(text: str) -> str:
    if not text.isascii() or text.startswith("*") or not HOST_PATTERN.fullmatch(text.lower()):
        raise ValueError("expected a host name, without a scheme, port or path (example: shop.example.com)")
    return text.lower()


def _parse_rate(text: str) -> RateLimit:
    match = re.fullmatch(r"([1-9][0-9]{0,5})/([smh])", text)
    if match is None:
        raise ValueError("expected up to 999999 requests per second, minute or hour (examples: 20/s, 600/m, 1000/h)")
    return RateLimit(requests=int(match[1]), period_s=_PERIODS_S[match[2]])


def _parse_size(text: str) -> int:
    if not (number := parse_byte_size(text)):
        raise ValueError("expected a size (example: 10M)")
    return number


def _parse_strip_flag(text: str) -> bool:
    """`httplabels` reads the prefixes, because they depend on the route's paths."""
    try:
        return text.startswith("/") or parse_boolean(text)
    except ValueError:
        raise ValueError("expected true or false, or the prefixes to strip (example: /git)") from None


_FIELDS: Final[dict[str, tuple[str, Callable[[str], Any]]]] = {
    ALLOW: ("allow", _parse_subnets),
    BASIC_AUTH: ("users_secret", _make_reference_parser("secret")),
    FORWARD_AUTH: ("forward_auth", _forward_auth),
    FORWARD_AUTH_HEADERS: ("identity_headers", _header_names),
    "preflight": ("preflight", parse_boolean),
    REDIRECT: ("redirect", _parse_host),
    "strip-prefix": ("strip_prefix", _parse_strip_flag),
    "compress": ("compress", parse_boolean),
    "maintenance": ("maintenance", parse_boolean),
    MAINTENANCE_PAGE: ("page_config", _make_reference_parser("config")),
    "rate-limit": ("rate_limit", _parse_rate),
    "body-limit": ("body_limit", _parse_size),
}
OPTIONS: Final = tuple(_FIELDS)
"""And those that start with `HEADER`."""


def parse_policy(options: Options) -> HttpPolicy:
    """Raises InvalidArgument."""
    fields: dict[str, Any] = {}
    for option, (field, parse) in _FIELDS.items():
        if option not in options.labels:
            continue
        _, value = options.labels[option]
        # `off` lets a route turn off an inherited option. Those that take `false` use that instead.
        if value == OFF and parse not in (parse_boolean, _parse_strip_flag):
            continue
        fields[field] = options.read(option, parse, None)
    if "forward_auth" in fields and FORWARD_AUTH_HEADERS not in options.labels:
        fields["identity_headers"] = IDENTITY_HEADERS
    return HttpPolicy(**fields, headers=_parse_headers(options))


def options_in_effect(policy: HttpPolicy) -> list[str]:
    """The names of its options."""
    names = [option for option, (field, _) in _FIELDS.items() if getattr(policy, field)]
    return [name for name in names if name != FORWARD_AUTH_HEADERS] + [HEADER + name for name, _ in policy.headers]


def _parse_headers(options: Options) -> tuple[tuple[str, str], ...]:
    headers: dict[str, str] = {}
    size = 0
    for option, (label, value) in options.labels.items():
        if not option.startswith(HEADER):
            continue
        name = option.removeprefix(HEADER)
        if not HEADER_PATTERN.fullmatch(name):
            raise InvalidArgument(
                f"invalid label {label[:300]!r}: expected a header name with letters, digits and -, other than those "
                "of the connection, such as Content-Length"
            )
        if not (value.isascii() and value.isprintable()):
            raise InvalidArgument(f"invalid label {label}: expected one line of ASCII characters")
        name = name.lower()
        size += -len(headers[name]) if name in headers else len(name) + 16
        headers[name] = value.strip()
        size += len(headers[name])
        if size > HEADERS_BYTES_MAX:
            raise InvalidArgument(f"invalid label {label}: the headers of a route are limited to 4 kB")
    return tuple(sorted(headers.items()))


def read_users(content: bytes) -> str:
    """The `USER:HASH` lines of an htpasswd file. Raises ValueError, without any of the content."""
    try:
        lines = [line.strip() for line in decode_text_file(content).splitlines()]
    except ValueError:
        raise ValueError("it is not UTF-8 text") from None
    users: dict[str, str] = {}
    for number, line in enumerate(lines, 1):
        if not line or line.startswith("#"):
            continue
        match = USER_PATTERN.fullmatch(line)
        if match is None:
            raise ValueError(f"line {number} {_fault_of(line)}")
        if int(match["cost"] or 0) > BCRYPT_COST_MAX:
            raise ValueError(f"line {number} has a bcrypt cost above {BCRYPT_COST_MAX}, which would stall the proxy")
        if users.setdefault(match["user"], line) != line:
            raise ValueError(f"line {number} repeats a user")
    if not 0 < len(users) <= USERS_MAX:
        raise ValueError(f"it has {len(users)} users, and needs 1 to {USERS_MAX}")
    return "\n".join(users.values())


def _fault_of(line: str) -> str:
    """Why a line of an htpasswd file cannot be used, without any of its content."""
    user, _, hashed = line.partition(":")
    if hashed.startswith("$$"):
        return "has $$ in its hash. Only a Compose file needs that: write a single $"
    if hashed and not re.fullmatch(_USER_NAME, user):
        return "has an invalid user name: use up to 64 ASCII letters, digits and _ . @ + -, and none of . @ + - first"
    if ":" in hashed:
        return "has a third field: remove everything after the hash"
    if re.match(r"\$[56]\$rounds=", hashed):
        return "sets a number of rounds, which could stall the proxy: create the hash without -r"
    return (
        "is not USER:HASH with a bcrypt, SHA-256 or SHA-512 hash. Create it with htpasswd -nB USER; its default, "
        "$apr1$, is not supported"
    )
