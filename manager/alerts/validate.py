"""Checks users' receivers, settings and silences. Raises InvalidArgument, which never quotes an address. Pure."""

import re
from collections.abc import Collection
from typing import Final
from urllib.parse import SplitResult, unquote, urlsplit

from msgspec.structs import replace

from api.errors import InvalidArgument
from api.types.alerts import (
    ALL,
    TYPES,
    AlertReceiver,
    AlertSettings,
    Destination,
    ReceiverBody,
    SettingsBody,
    Silence,
    SilenceBody,
)
from api.types.labels import STACK_LABEL
from api.types.objects import Node, Service
from base.clock import NS
from manager.httpproxy.x509 import read_roots
from manager.spec.checks import CHECKS
from manager.store.view import View

RECIPIENTS_MAX: Final = 20
TEXT_MAX: Final = 200
ROOTS_BYTES_MAX: Final = 100_000
SILENCE_MAX_S: Final = 30 * 24 * 3600
_HTTP: Final = ("https", "http")
_SMTP: Final = ("smtp", "smtps", "smtp+plain")
_ADDRESS: Final = re.compile(r"[\w+'-]+(\.[\w+'-]+)*@[A-Za-z0-9-]+(\.[A-Za-z0-9-]+)*", re.ASCII)


def check_name(name: str) -> None:
    if not re.fullmatch(r"[A-Za-z0-9][A-Za-z0-9_.-]{0,62}", name) or name == "heartbeat":
        raise InvalidArgument("invalid receiver name: use up to 63 letters, digits, _, . and -, but not 'heartbeat'")


def parse_destination(body: ReceiverBody) -> Destination:
    if body.type not in TYPES:
        raise InvalidArgument(f"invalid receiver type: choose from {', '.join(TYPES)}")
    url = _parse_url(body.url, _SMTP if body.type == "smtp" else _HTTP)
    if body.type == "smtp":
        _check_mail(url, body)
    elif body.sender or body.recipients:
        raise InvalidArgument("only the type smtp has a sender and recipients")
    elif body.type == "ntfy" and not url.path.strip("/"):
        raise InvalidArgument("the URL of ntfy must end with the topic")
    return Destination(
        type=body.type,
        url=body.url,
        sender=body.sender,
        recipients=body.recipients,
        ca_pem=_check_ca_certificates(body.ca_certificate),
    )


def _parse_url(text: str, schemes: Collection[str]) -> SplitResult:
    try:
        url = urlsplit(text)
        # Raises a ValueError now for a host name that could not be looked up at the first delivery.
        (url.hostname or "").encode("idna")
        if url.hostname and url.port != 0 and re.fullmatch(r"[a-z+]+://[!-~]{1,2000}", text) and url.scheme in schemes:
            return url
    except ValueError:
        pass
    starts = " or ".join(f"{scheme}://" for scheme in schemes)
    raise InvalidArgument(f"invalid URL: expected {starts} and a host, with special characters percent-encoded")


def _check_mail(url: SplitResult, body: ReceiverBody) -> None:
    if url.path.strip("/") or url.query or url.fragment:
        raise InvalidArgument(
            "an SMTP URL has only a login, a host and a port; percent-encode /, ? and # in a password"
        )
    if url.username and url.scheme == "smtp+plain":
        raise InvalidArgument("a login needs encryption: use smtp:// or smtps://")
    if not unquote(url.netloc).isascii():
        raise InvalidArgument("an SMTP login must be ASCII")
    if not body.sender or not 0 < len(body.recipients) <= RECIPIENTS_MAX:
        raise InvalidArgument(f"mail needs a sender (--from) and 1 to {RECIPIENTS_MAX} recipients (--to)")
    if not all(len(address) <= TEXT_MAX and _ADDRESS.fullmatch(address) for address in (body.sender, *body.recipients)):
        raise InvalidArgument("invalid email address: expected one like ops@example.com, without a display name")


def _check_ca_certificates(text: str) -> str:
    try:
        if len(text) <= ROOTS_BYTES_MAX:
            return read_roots(text.encode()).decode() if text else ""
    except ValueError:
        pass
    raise InvalidArgument(f"the CA file must have certificates in PEM format, and at most {ROOTS_BYTES_MAX} bytes")


def apply_settings_change(settings: AlertSettings, body: SettingsBody) -> AlertSettings:
    if body.name is not None:
        settings = replace(settings, name=_check_text("name", body.name) or AlertSettings().name)
    if body.delay_seconds is not None:
        settings = replace(settings, delay_s=_check_seconds("delay", body.delay_seconds, 1, 3600))
    if body.heartbeat_seconds is not None:
        settings = replace(settings, heartbeat_s=_check_seconds("heartbeat interval", body.heartbeat_seconds, 2, 86400))
    if body.heartbeat_url:
        _parse_url(body.heartbeat_url, _HTTP)
    if body.heartbeat_url is not None:
        heartbeat = Destination(url=body.heartbeat_url) if body.heartbeat_url else None
        settings = replace(settings, heartbeat=heartbeat, heartbeat_error="")
    return settings


def silence(view: View, body: SilenceBody, now: int) -> Silence:
    """A mistyped target would silence nothing, so it must exist."""
    nodes, services = view.all(Node), view.all(Service)
    names = {node.shown_name for node in nodes} | {service.spec.name for service in services}
    stacks = {service.spec.labels.get(STACK_LABEL, ALL) for service in services}
    ids = {node.id for node in nodes} | {service.id for service in services}
    ids |= {receiver.id for receiver in view.all(AlertReceiver)}
    check, _, rest = _check_text("target", body.target).partition("/")
    # The keys of `label` name objects of any kind.
    is_key = check in CHECKS and (not rest or rest in names or rest.partition("/")[0] in ids or check == "label")
    if not is_key and body.target not in {ALL, *names, *stacks}:
        raise InvalidArgument(f"{body.target!r} is no node, stack, service, check or key of a problem, and not '{ALL}'")
    until = now + _check_seconds("duration", body.seconds, 1, SILENCE_MAX_S) * NS
    return Silence(target=body.target, until=until, comment=_check_text("comment", body.comment))


def _check_seconds(field: str, value: int, least: int, most: int) -> int:
    if not least <= value <= most:
        raise InvalidArgument(f"invalid {field}: expected {least} to {most} seconds")
    return value


def _check_text(field: str, value: str) -> str:
    if len(value) > TEXT_MAX or not value.isprintable():
        raise InvalidArgument(f"invalid {field}: expected at most {TEXT_MAX} printable characters")
    return value
