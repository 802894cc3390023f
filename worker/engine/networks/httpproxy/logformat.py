"""The lines of the access log: HAProxy's format for them, and their meaning. Pure.

Fields are separated by tabs, which HAProxy escapes in a client's text.
"""

import contextlib
import json
import re
from collections.abc import Mapping, Sequence
from typing import Final

from api.types.accesslog import AccessEntry
from worker.engine.networks.httpproxy import secondtry, waiting

LINE_BYTES_MAX: Final = 4096
_TIME: Final = "%[date(0,us)]"
REQUEST: Final = r"\t".join(
    (
        *(_TIME, "%[var(txn.route),field(2,|)]", "%[var(txn.client)]", "%ST", "%B", "%Ta", "%ts", "%s"),
        *("%[var(txn.reason)]", "%HM", "%[var(txn.host),bytes(0,253),json]", "%[var(txn.agent),json(utf8s)]", "%HPO"),
        *("%[var(txn.waited)]", "%[var(txn.waited_before)]"),
    )
)
CONNECTION: Final = r"\t".join((_TIME, "-", "%ci", "%ST", "0", "0", "%ts", "-", "%[fc_err_str]", "-", "-", "-", "-"))
"""For what fails before it is a request: a TLS handshake, or invalid HTTP."""

_SERVER: Final = re.compile(rb"\t[0-9a-f]{16}\t")
_INNER_SERVERS: Final = tuple(
    f"\t{name}\t".encode()
    for name in ("once", secondtry.FIRST, secondtry.SECOND, waiting.RESUME, waiting.RESUME_H2, waiting.RETRY)
)
_LOGGED_TWICE: Final = re.compile(
    rb"^(?:[^\t\n]*\t){6}(?:[Cc].(?:%s)|--\t%s\t).*\n" % (b"|".join(_INNER_SERVERS), waiting.RETRY.encode()),
    re.MULTILINE,
)
"""The first frontend logs a request that gets no response from an inner one. Both log it if the client has left, or if
it has passed the server `retry`."""
_REASONS: Final = {
    "route": "no route for this host and path",
    "path": "the path is ambiguous, or has a .. segment",
    "https": "redirected to HTTPS",
    "pending": "the proxy has not loaded the route",
    "invalid": "the route is invalid",
    "allow": "the client's address is not allowed",
    "rate-limit": "the client has exceeded the rate limit",
    "redirect": "redirected to the canonical host",
    "maintenance": "maintenance",
    "no-users": "this node does not have the secret for basic authentication",
    "logins": "too many attempts to log in",
    "basic-auth": "no valid user and password",
    "forward-auth": "refused by forward authentication",
    "no-auth": "the service for forward authentication has failed or is unreachable",
    "body-limit": "the body exceeds the limit",
    "no-length": "the body has no declared length, and the route has a limit",
    "no-task": "no task is running and healthy",
    "wait-limit": "no task is running and healthy, and too many requests wait for one",
    "left": "the client closed the connection before a task was ready",
}
_STATES: Final = {
    "SC": "no task accepted the connection",
    "sC": "no task accepted the connection in time",
    "SH": "the task closed the connection without a response",
    "sH": "the task did not respond in time",
    "PH": "the task's response is invalid, or its headers are too large",
    "PR": "the request is invalid, or its headers are too large",
    "SD": "the task closed the connection during the response",
    "S": "the connection to the task failed",
    "s": "the task timed out",
    "C": "the client closed the connection",
    "c": "the client timed out",
    "P": "the proxy refused the message",
    "R": "the proxy is out of resources",
    "I": "internal error of the proxy",
    "K": "the proxy was stopped",
}
"""By HAProxy's termination state, or its first letter."""


def with_task_names(lines: bytes, names: Mapping[bytes, bytes]) -> bytes:
    """`names`: by server name, both between tabs."""
    for server in _INNER_SERVERS:
        if server in lines:
            lines = _LOGGED_TWICE.sub(b"", lines).replace(server + b"-\t", b"\t-\t-\t")
    return _SERVER.sub(lambda match: names.get(match[0], match[0]), lines)


def compile_selector(service_ids: Sequence[str]) -> re.Pattern[bytes]:
    """Matches the complete lines of these services, or all. Group 1 is the time in microseconds."""
    services = (
        b"(?:%s)[.\t]" % b"|".join(re.escape(service_id.encode()) for service_id in service_ids) if service_ids else b""
    )
    return re.compile(rb"^(\d{1,18})\t%s.*\n" % services, re.MULTILINE)


def parse_entry(line: bytes) -> AccessEntry | None:
    """None for a damaged line."""
    fields = ["" if field == "-" else field for field in line.rstrip(b"\n").decode(errors="replace").split("\t")]
    try:
        time_us, pool, client, status, sent, duration, state, server, reason, method, host, agent, path, *rest = fields
        # Release 0.10.0 wrote neither. The duration lacks the wait before the frontend that has logged the request.
        waited_ms, waited_before_ms = (int(field or 0) for field in rest or ("", ""))
        task = "" if server.startswith("<") or server == waiting.PAUSE else server
        return AccessEntry(
            time_ns=int(time_us) * 1000,
            service_id=pool.partition(".")[0],
            client=client,
            method=method.replace("<BADREQ>", ""),
            host=_unescape(host),
            path=path.replace("<BADREQ>", ""),
            status=max(int(status), 0),
            sent_bytes=int(sent),
            duration_ms=max(max(int(duration), 0) + waited_before_ms, waited_ms),  # the clocks round differently
            task=task,
            reason=_describe_reason(reason, state, task),
            user_agent=_unescape(agent),
            waited_ms=waited_ms,
        )
    except ValueError:
        return None


def _describe_reason(reason: str, state: str, task: str) -> str:
    if reason and reason != "Success":
        return _REASONS.get(reason, reason)
    if state == "SC" and not task:
        return _REASONS["no-task"]
    return _STATES.get(state) or _STATES.get(state[:1], "")


def _unescape(text: str) -> str:
    with contextlib.suppress(ValueError):
        return str(json.loads(f'"{text}"')).encode(errors="replace").decode() if "\\" in text else text
    return text
