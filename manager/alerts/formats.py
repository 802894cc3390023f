"""A message in the format of each type of receiver. Users' text stays text in all of them. Pure."""

from __future__ import annotations

import base64
import re
from datetime import datetime
from email.message import EmailMessage
from email.policy import SMTP
from email.utils import format_datetime
from typing import Final, NamedTuple

import msgspec
from msgspec.structs import replace

from api.types.alerts import FIRING, RESOLVED, TEST, Destination, Message
from api.types.overview import ProblemEntry

TITLE_MAX: Final = 200
CHAT_BYTES: Final = 3500
"""ntfy turns more than 4,096 bytes into an attachment, and Slack splits a longer text."""
_MENTION: Final = re.compile(r"@(?=(?:channel|here|all|everyone)\b)", re.IGNORECASE)
_JSON: Final = {"Content-Type": "application/json"}


class Request(NamedTuple):
    headers: dict[str, str]
    body: bytes


def title(message: Message) -> str:
    if message.status == TEST:
        return _line(f"[{message.swarm}] Test message")
    more = f" (and {len(message.problems) - 1} more)" if len(message.problems) > 1 else ""
    word = "Resolved" if message.status == RESOLVED else "Fault"
    return _line(f"[{message.swarm}] {word}: {message.problems[0].what}")[: TITLE_MAX - len(more)] + more


def text(message: Message) -> str:
    lines = ["This receiver gets the faults of the swarm.", ""] if message.status == TEST else []
    for each in message.problems:
        lines.append(f"Resolved: {each.what}" if message.status == RESOLVED else _sentence(each))
        lines += [f"  - {_sentence(consequence)}" for consequence in each.consequences]
        lines += [f"  Hint: {each.hint}"] if each.hint else []
        lines.append(f"  Began: {_moment(each.since)}")
        lines += [f"  Ended: {_moment(message.ended[each.key])}", ""] if each.key in message.ended else [""]
    return "\n".join(map(_line, [*lines, f"Reported by {message.manager} at {_moment(message.time)}"]))


def _sentence(problem: ProblemEntry) -> str:
    return f"{problem.what}: {problem.why}" if problem.why else problem.what


def _moment(time: str) -> str:
    return f"{time[:10]} {time[11:19]} UTC"


def _line(value: str) -> str:
    return "".join(char if char.isprintable() else " " for char in value)


def _cut(value: str) -> str:
    data = value.encode()
    if len(data) <= CHAT_BYTES:
        return value
    return data[:CHAT_BYTES].decode(errors="ignore") + "\n… shoal alerts lists all problems"


def request(type_: str, message: Message) -> Request:
    """For the receivers that speak HTTP."""
    if type_ == "slack":
        return _slack(message)
    if type_ == "ntfy":
        return _ntfy(message)
    return Request(_JSON, msgspec.json.encode(replace(message, title=title(message), text=text(message))))


def _slack(message: Message) -> Request:
    """Slack's links and mentions need `<`. Other chats with this format also act on a bare @channel."""
    plain = _MENTION.sub("@\u200b", _cut(f"{title(message)}\n{text(message)}"))
    escaped = plain.replace("&", "&amp;").replace("<", "&lt;").replace(">", "&gt;")
    body = {"text": escaped, "mrkdwn": False, "unfurl_links": False, "unfurl_media": False}
    return Request(_JSON, msgspec.json.encode(body))


def _ntfy(message: Message) -> Request:
    heading = title(message)
    if not heading.isascii() or "=?" in heading or "\\" in heading:  # ntfy decodes RFC 2047
        heading = f"=?UTF-8?B?{base64.b64encode(heading.encode()).decode()}?="
    headers = {
        "Content-Type": "text/plain; charset=utf-8",
        "Title": heading,
        "Priority": "high" if message.status == FIRING else "default",
        "Tags": "rotating_light" if message.status == FIRING else "white_check_mark",
    }
    return Request(headers, _cut(text(message)).encode())


def email(destination: Destination, message: Message) -> EmailMessage:
    mail = EmailMessage(SMTP)
    mail["Subject"] = title(message).replace("=?", "= ?")  # or it would be decoded, to any characters
    mail["From"], mail["To"] = destination.sender, ", ".join(destination.recipients)
    mail["Date"] = format_datetime(datetime.fromisoformat(message.time))
    mail["Message-ID"] = f"<{message.id}@{destination.sender.rpartition('@')[2]}>"
    mail["Auto-Submitted"] = "auto-generated"
    mail.set_content(text(message), cte="quoted-printable")
    return mail
