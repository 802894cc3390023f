"""Notifications about faults: stored records, the webhook's message, and the bodies of `/swarm/alerts`."""

from __future__ import annotations

from typing import Final

from api.types.base import Api, Record
from api.types.objects import Meta
from api.types.overview import Problem

TYPES: Final = ("webhook", "slack", "ntfy", "smtp")
FIRING, RESOLVED, TEST = "firing", "resolved", "test"
ALL: Final = "all"
"""As the target of a silence."""
SETTINGS_ID: Final = "alerts"


class Destination(Record, frozen=True, kw_only=True):
    """As secret as a swarm secret: never logged, and in no response of the API."""

    type: str = "webhook"
    url: str
    sender: str = ""
    recipients: list[str] = []
    ca_pem: str = ""
    """Roots to trust instead of the host's."""

    def __repr__(self) -> str:
        return f"Destination(type={self.type!r})"


class Message(Api, kw_only=True):
    """The body of a webhook's request. Other formats are made from it."""

    id: str
    """The same for each attempt."""
    status: str
    swarm: str
    manager: str
    """The host name of the manager that wrote the message."""
    time: str
    title: str = ""
    text: str = ""
    problems: list[Problem] = []
    ended: dict[str, str] = {}
    """Of a resolution, by key. A manager does not know the end of a problem from before its start."""
    still_open: list[str] = []
    """Of a resolution: the sentences of the receiver's other open faults, the damage first."""


class Incident(Record, frozen=True, kw_only=True):
    """A fault of which a receiver was told, and whose resolution is still to come."""

    problem: Problem
    """Without why, hint and consequences."""
    related: list[str] = []
    """Only managers of 0.3 use it."""
    sent_at: int = 0


class Mailbox(Record, frozen=True, kw_only=True):
    """What a receiver knows, and what it has yet to get."""

    open: list[Incident] = []
    queue: list[Message] = []
    error: str = ""
    """Why the last delivery failed. Has no part of the destination."""
    delivered_at: int = 0
    delivered_title: str = ""
    """Of the last message that arrived."""


class AlertReceiver(Record, frozen=True, kw_only=True):
    id: str
    """Its name."""
    meta: Meta = Meta()
    destination: Destination
    mailbox: Mailbox = Mailbox()


class Silence(Record, frozen=True, kw_only=True):
    target: str
    """`ALL`, a check, a problem's key, or the name of a node, stack or service."""
    until: int
    comment: str = ""


class AlertSettings(Record, frozen=True, kw_only=True):
    id: str = SETTINGS_ID
    meta: Meta = Meta()
    name: str = "shoal"
    """Of the swarm, in messages."""
    delay_s: int = 30
    """A fault is sent when it has lasted this long, and resolved when it has been gone for twice as long."""
    heartbeat: Destination | None = None
    heartbeat_s: int = 60
    heartbeat_error: str = ""
    silences: list[Silence] = []


class DeliverRequest(Record, frozen=True, kw_only=True):
    """From the leader to another manager. It has only the receiver's name, so it carries no secret."""

    receiver: str
    message: Message


class DeliverResponse(Record, frozen=True, kw_only=True):
    delivered: bool = False
    error: str = ""
    """After a delivery: about recipients that did not get the message."""


# --- the API ----------------------------------------------------------------------------------------------------------


class ReceiverBody(Api, kw_only=True):
    type: str = "webhook"
    url: str = ""
    sender: str = ""
    recipients: list[str] = []
    ca_certificate: str = ""
    replace: bool = False


class SettingsBody(Api, kw_only=True):
    """Absent fields stay as they are."""

    name: str | None = None
    delay_seconds: int | None = None
    heartbeat_url: str | None = None
    """Empty: no heartbeat."""
    heartbeat_seconds: int | None = None


class SilenceBody(Api, kw_only=True):
    target: str = ""
    seconds: int = 0
    comment: str = ""


class ReceiverView(Api, kw_only=True):
    name: str
    type: str
    open: list[str]
    """The keys of the faults that were sent, and are not resolved."""
    queued: int
    last_delivery: str
    error: str


class SilenceView(Api, kw_only=True):
    target: str
    until: str
    comment: str


class AlertsReport(Api, kw_only=True):
    name: str
    delay_seconds: int
    heartbeat_seconds: int
    """0: no heartbeat."""
    heartbeat_error: str
    receivers: list[ReceiverView]
    silences: list[SilenceView]


class DeliveryResult(Api, kw_only=True):
    name: str
    error: str
