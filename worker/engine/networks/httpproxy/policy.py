"""The rules of a route with a policy, as the text of its backend. Pure.

A request passes exactly one such backend, also if it goes through the backend `once`. One that waits for a task passes
the checks before that too (`waiting.py`). Before each check, the rules put its name into `txn.reason`, for the
access log.

Invariant: a user's text gets into the rules only if it matches a pattern without whitespace and quotes, or in Base64.
The managers have validated it already. A policy that fails this second check serves no request.
"""

import base64
import hashlib
import re
from collections.abc import Iterator, Sequence
from functools import lru_cache
from typing import Final, NamedTuple

from api.rules.labels import httppolicy
from api.rules.labels.httplabels import PATH_PATTERN
from api.rules.labels.httppolicy import HEADER_PATTERN, HOST_PATTERN, SERVICE_PATTERN, USER_PATTERN
from api.types.httpproxy import HttpPolicy
from worker.engine.networks.httpproxy import pages
from worker.engine.networks.httpproxy.forwardauth import ACTION, COOKIES_MAX, RESUMED_ACTION

CHECKS_MAX: Final = 30
"""Of passwords, for one client address in 10 s. A password is remembered, right or wrong, and counts once."""
COMPRESSED_TYPES: Final = (
    "text/html text/plain text/css text/csv text/xml text/javascript text/markdown image/svg+xml application/json "
    "application/javascript application/xml application/xhtml+xml application/rss+xml application/atom+xml "
    "application/ld+json application/problem+json application/manifest+json application/wasm"
)
"""Not `text/event-stream`, and nothing that is compressed already."""
DEFAULT_PAGE: Final = (
    b'<!doctype html>\n<html lang="en"><meta charset="utf-8"><title>Maintenance</title>\n'
    b"<h1>Down for maintenance</h1><p>Please try again later.</p></html>\n"
)
LOGIN_TABLES: Final = """
backend logins
  stick-table type binary len 32 size 100k expire 5m
backend refusals
  stick-table type binary len 32 size 100k expire 5m
backend checks
  stick-table type ipv6 size 100k expire 20s store http_req_rate(10s)
"""

_SEPARATOR: Final = r"[/\\]|%(25)*(2f|5c)"
_END_OF_SEGMENT: Final = rf"($|{_SEPARATOR}|[;#]|%(25)*([01].|2[03]|3[bf]))"
PARENT_SEGMENT: Final = rf"({_SEPARATOR})([.]|%(25)*2e){{2}}{_END_OF_SEGMENT}|[\x00-\x20]"
"""Whatever a program may read as `..`: it may decode the path repeatedly, take a backslash for a slash, cut off
parameters, or drop white space."""
_PARAMETERS: Final = r"(;|%(25)*3b)[^/]*+"
_BETWEEN_SEGMENTS: Final = rf"({_SEPARATOR}|{_PARAMETERS}|([.]|%(25)*2e)(?={_END_OF_SEGMENT})|%(25)*([01].|20))++"
_SEGMENTS_MAX: Final = 64
"""PCRE cannot compile a pattern for many more, and HAProxy would reject all routes. A shorter prefix refuses more."""
_IS_PREFLIGHT: Final = "{ var(req.preflight) -m bool }"
_CLIENT: Final = "var(txn.client),ipmask(32,64)"
"""An IPv6 client has a whole subnet."""


class Subject(NamedTuple):
    """What the rules of a route depend on."""

    policy: HttpPolicy
    paths: tuple[str, ...]
    origin: str
    """The route's scheme and port around `{}`."""
    users: str
    """Empty if this node does not have them."""
    page: bytes
    protected: tuple[tuple[str, str], ...]
    """(host, prefix) of the routes with access control that are below this one."""


class Rules(NamedTuple):
    text: str
    userlist: str = ""
    """A section that `text` refers to."""
    page: bytes = b""
    """The content of `page_file`."""
    forward_auth: bool = False
    checks: str = ""
    """The part of `text` that may refuse a request, and can be applied twice. That excludes forward authentication,
    whose service may accept a session cookie only once."""
    strips_prefix: bool = False


def page_file(page: bytes) -> str:
    return f"page-{hashlib.sha256(page).hexdigest()[:16]}.html"


@lru_cache(maxsize=4096)
def render_rules(subject: Subject) -> Rules:
    policy = subject.policy
    page = subject.page[: httppolicy.PAGE_BYTES_MAX]
    if not page and policy.maintenance:
        page = DEFAULT_PAGE
    name = f"users-{hashlib.sha256(subject.users.encode()).hexdigest()[:16]}"
    try:
        local_checks = [
            *_allowlist_lines(policy.allow),
            *_protected_path_rules(subject.protected),
            *_limit_rate(policy),
            *_redirect_rules(policy.redirect, subject.origin),
            *_maintenance_rules(policy, page),
            *_preflight_rules(policy),
            *_basic_auth(policy, name if subject.users else ""),
        ]
        last_checks = [*_limit_body(policy.body_limit), "http-request unset-var(txn.reason)", *_header_rules(policy)]
        strip_rules = list(_strip_rules(policy, subject.paths))
        return Rules(
            text=_indent(
                [*local_checks, *_forward_auth(policy), *last_checks, *strip_rules, *_compression_rules(policy)]
            ),
            userlist=_render_userlist(name, subject.users),
            page=page,
            forward_auth=policy.forward_auth is not None,
            checks=_indent([*local_checks, *last_checks]),
            strips_prefix=bool(strip_rules),
        )
    except ValueError:
        refusal = _indent(_refusal_lines("invalid", 503, "the route is invalid"))
        return Rules(refusal, checks=refusal)


def _indent(lines: Iterator[str] | Sequence[str]) -> str:
    return "".join(f"  {line}\n" for line in lines)


def _require_match(pattern: re.Pattern[str], text: str) -> str:
    if not pattern.fullmatch(text):
        raise ValueError("invalid policy")
    return text


def _encode_sample(text: str) -> str:
    """A sample expression with this value."""
    if not (text.isascii() and text.isprintable()):
        raise ValueError("invalid policy")
    return f"str({base64.b64encode(text.encode()).decode()}),b64dec"


def _set_reason_rule(name: str) -> str:
    return f"http-request set-var(txn.reason) str({name})"


def _refusal_lines(reason: str, status: int, message: str, rest: str = "") -> Iterator[str]:
    yield _set_reason_rule(reason)
    yield f'http-request return status {status} content-type text/plain string "{message}\\n" {rest}'


def _allowlist_lines(subnets: Sequence[str]) -> Iterator[str]:
    if subnets:
        yield from (f"acl allowed var(txn.client) -m ip {httppolicy.parse_subnet(subnet)}" for subnet in subnets)
        yield from _refusal_lines("allow", 403, "your address is not allowed", "unless allowed")


def _protected_path_rules(protected: Sequence[tuple[str, str]]) -> Iterator[str]:
    """A program may read `/%61dmin`, `/ADMIN` or `/a/../admin` as `/admin`. A pattern must match for the request to
    pass, so one that exceeds a limit of PCRE refuses it."""
    for host, prefix in protected:
        segments = (_regex_for_spellings(segment) for segment in prefix.strip("/").split("/")[:_SEGMENTS_MAX])
        below = "".join(_BETWEEN_SEGMENTS + pattern for pattern in segments) + _END_OF_SEGMENT
        on_host = f"-m end {host[1:]}" if host.startswith("*") else f"-m str {host}"
        clear = f"path -i -m reg '^(?!{below})(?!.*?({PARENT_SEGMENT}))'"
        yield from _refusal_lines(
            "path", 400, "the path is ambiguous", f"if {{ var(txn.host) {on_host} }} !{{ {clear} }}"
        )


def _regex_for_spellings(segment: str) -> str:
    return "".join(
        f"([{character}]|%(25)*({ord(character.lower()):x}|{ord(character.upper()):x}))" for character in segment
    )


def _limit_rate(policy: HttpPolicy) -> Iterator[str]:
    """Refused requests do not count, so a client that is too fast still gets its share."""
    if (limit := policy.rate_limit) is not None:
        yield f"stick-table type ipv6 size 100k expire {2 * limit.period_s}s store gpc0_rate({limit.period_s}s)"
        yield f"http-request track-sc0 {_CLIENT}"
        rest = f"hdr Retry-After {limit.period_s} if {{ sc0_gpc0_rate ge {limit.requests} }}"
        yield from _refusal_lines("rate-limit", 429, "too many requests", rest)
        yield "http-request sc-inc-gpc0(0)"


def _redirect_rules(host: str, origin: str) -> Iterator[str]:
    if host:
        location = origin.format(_require_match(HOST_PATTERN, host))
        yield _set_reason_rule("redirect")
        yield f"http-request redirect code 308 location {location}%[pathq] unless {{ var(txn.host) -m str {host} }}"


def _maintenance_rules(policy: HttpPolicy, page: bytes) -> Iterator[str]:
    response = f'status 503 content-type "text/html; charset=utf-8" file {page_file(page)} hdr Cache-Control no-store'
    if policy.maintenance:
        yield _set_reason_rule("maintenance")
        yield f"http-request return {response} if TRUE"
    elif page:
        yield f"http-error {response}"


def _render_userlist(name: str, users: str) -> str:
    if not users:
        return ""
    lines = []
    for line in users.splitlines():
        user, _, hashed = _require_match(USER_PATTERN, line).partition(":")
        lines.append(f"user {user} password '{hashed}'")
    return f"\nuserlist {name}\n" + _indent(lines)


def _basic_auth(policy: HttpPolicy, userlist: str) -> Iterator[str]:
    if not policy.users_secret:
        return
    if not userlist:
        yield from _refusal_lines("no-users", 503, "authentication is not available", "if TRUE")
        return
    yield "acl login var(req.login) -m found"
    yield "acl known var(req.login),in_table(logins) -m bool"
    yield f"http-request set-var(req.login) req.fhdr(authorization,1),concat({userlist}),sha2(256)"
    # A browser that repeats a stale password must not use up the attempts of everybody at its address.
    yield "acl wrong var(req.login),in_table(refusals) -m bool"
    yield f"http-request track-sc1 {_CLIENT} table checks if login !known !wrong"
    rest = f"hdr Retry-After 10 if {{ sc1_http_req_rate gt {CHECKS_MAX} }}"
    yield from _refusal_lines("logins", 429, "too many attempts to log in", rest)
    yield "acl valid var(req.valid) -m bool"
    yield f"http-request set-var(req.valid) bool(true) if known || !wrong {{ http_auth({userlist}) }}"
    yield "http-request track-sc2 var(req.login) table refusals if login !valid"
    challenge = """hdr WWW-Authenticate 'Basic realm="Restricted", charset="UTF-8"'"""
    yield from _refusal_lines(
        "basic-auth", 401, "authentication is required", f"{challenge} unless valid{_exemption_condition(policy)}"
    )
    yield "http-request track-sc2 var(req.login) table logins if valid"


def _preflight_rules(policy: HttpPolicy) -> Iterator[str]:
    """Browsers send no credentials with a CORS preflight request."""
    if policy.preflight:
        headers = "{ req.hdr(origin) -m found } { req.hdr(access-control-request-method) -m found }"
        yield f"http-request set-var(req.preflight) bool(true) if METH_OPTIONS {headers}"


def _exemption_condition(policy: HttpPolicy) -> str:
    """Continues an `unless` condition."""
    return f" || {_IS_PREFLIGHT}" if policy.preflight else ""


def _forward_auth(policy: HttpPolicy) -> Iterator[str]:
    """HAProxy continues with the next rule if a Lua action fails."""
    for header in policy.removed_headers:  # a pattern for all of them could be too large for PCRE
        name = (
            _require_match(HEADER_PATTERN, header).lower().replace("-", "[-_.]")
        )  # CGI programs cannot tell these apart
        yield f"http-request del-header '^({name})$' -m reg"
    if (target := policy.forward_auth) is not None:
        copied = ",".join(_require_match(HEADER_PATTERN, header).lower() for header in policy.identity_headers)
        yield f"http-request set-var(req.auth_path) {_encode_sample(target.path)}"
        yield _set_reason_rule("forward-auth")
        arguments = f"{_require_match(SERVICE_PATTERN, target.service)} ,{copied}"
        resumed, exempt = "{ fe_name -m str resumed }", _exemption_condition(policy)
        yield f"http-request lua.{ACTION} {arguments} unless {resumed}{exempt}"
        yield f"http-request lua.{RESUMED_ACTION} {arguments} unless !{resumed}{exempt}"
        rest = f"unless {{ var(req.authorized) -m bool }}{exempt}"
        yield from _refusal_lines("no-auth", 503, "authentication is not available", rest)
        for number in range(1, COOKIES_MAX + 1):
            cookie = f"var(txn.auth_cookie{number})"
            yield f"http-after-response add-header Set-Cookie %[{cookie}] if {{ {cookie} -m found }}"


def _limit_body(limit: int) -> Iterator[str]:
    """HAProxy cannot count a body while it passes, but it holds a client to the declared length."""
    if limit:
        yield "acl declared req.hdr(content-length) -m found"
        yield "acl chunked req.hdr(transfer-encoding) -m found"
        rest = f"if {{ req.hdr_val(content-length) gt {limit} }}"
        yield from _refusal_lines("body-limit", 413, "the request is too large", rest)
        yield "acl upgrade req.hdr(upgrade) -m found"
        yield "http-request wait-for-body time 30s at-least 1 unless declared || chunked || upgrade"
        rest = "if !declared { req.body_len gt 0 } || chunked"
        yield from _refusal_lines("no-length", 411, "the request needs a Content-Length", rest)


def _strip_rules(policy: HttpPolicy, own: Sequence[str]) -> Iterator[str]:
    paths = [_require_match(PATH_PATTERN, path).rstrip("/") for path in policy.stripped or own if path != "/"]
    if not policy.strip_prefix or not paths:
        return
    yield "acl prefixed var(txn.route),field(6,|) -m reg '^/.'"
    # After a crash, a request gets its prefix back from this header (`waiting.py`), so no client may supply it.
    yield "http-request del-header X-Forwarded-Prefix"
    if policy.stripped:
        for path in sorted(paths, key=len):  # the longest one comes last, and so counts
            yield f"http-request set-header X-Forwarded-Prefix {path} if {{ path {path} }} || {{ path_beg {path}/ }}"
    else:
        yield "http-request set-header X-Forwarded-Prefix %[var(txn.route),field(6,|),rtrim(/)] if prefixed"
    prefixes = sorted((path.replace(".", "[.]") for path in paths), key=len, reverse=True)
    yield rf"http-request replace-path '^(?:{'|'.join(prefixes)})(?:/|$)(.*)' '/\1' if prefixed"


def _header_rules(policy: HttpPolicy) -> Iterator[str]:
    for name, value in policy.headers:
        header = _require_match(HEADER_PATTERN, name)
        if value:
            yield f"http-after-response set-header {header} %[{_encode_sample(value)}]"
        else:
            yield f"http-after-response del-header {header}"


def _compression_rules(policy: HttpPolicy) -> Iterator[str]:
    if policy.compress:
        yield pages.COMPRESSION_RULE
        yield "compression algo gzip"
        yield f"compression type {COMPRESSED_TYPES}"
