"""A message in the format of each type of receiver. Users' text stays text in all of them. Pure."""

import base64
import html
import re
from datetime import datetime
from email.message import EmailMessage
from email.policy import SMTP
from email.utils import format_datetime
from typing import Final, NamedTuple

import msgspec
from msgspec.structs import replace

from api.types.alerts import FIRING, RESOLVED, TEST, Destination, Message
from api.types.overview import DOWN, ProblemEntry, flatten_problems, with_consequence_entries
from manager.spec.checks import DAMAGE, check_of, damage_first

TITLE_MAX: Final = 180
STILL_OPEN_TITLE_MAX: Final = 80
STILL_OPEN_LINES_MAX: Final = 3
CHAT_BYTES: Final = 2000
"""Discord, which accepts Slack's format, refuses more characters. ntfy turns 4,096 bytes into an attachment."""
_CUT: Final = "\n… shoal alerts lists all problems"
_MENTION: Final = re.compile(r"@(?=(?:channel|here|all|everyone)\b)", re.IGNORECASE)
_JSON: Final = {"Content-Type": "application/json"}


class Request(NamedTuple):
    headers: dict[str, str]
    body: bytes


def format_title(message: Message) -> str:
    """The worst damage, then the causes, then further damage, as far as they fit."""
    if message.title:
        return message.title
    if message.status == TEST:
        return _to_printable_line(f"[{message.swarm}] Test message")
    damage = [problem for problem in flatten_problems(message.problems) if check_of(problem) in DAMAGE]
    # A service without a route has no such check: the problem of its tasks says that it is down.
    named = {problem.id for problem in damage}
    consequences = (consequence for problem in message.problems for consequence in problem.consequences)
    damage += [
        consequence
        for consequence in consequences
        if consequence.level == DOWN and consequence.kind == "service" and consequence.id not in named
    ]
    worst, *rest = damage_first([*damage, *message.problems])
    # With many sites, their damage would leave no room for the lost node.
    causes = [problem for problem in damage_first(message.problems) if problem.consequences]
    first, *others = dict.fromkeys(_format_summary(message, entry) for entry in (worst, *causes, *rest))
    heading = f"[{message.swarm}] {'Resolved' if message.status == RESOLVED else 'Fault'}: {first}"[:TITLE_MAX]
    while others and len(f"{heading}; {others[0]}") <= TITLE_MAX:
        heading += f"; {others.pop(0)}"
    if others:
        heading += f" (and {len(others)} more)"
    # Many people read only the title, and would take a resolution for the end of the outage.
    if message.still_open:
        heading += f". Still open: {message.still_open[0][:STILL_OPEN_TITLE_MAX]}"
    if len(message.still_open) > 1:
        heading += " (and others)"
    return _to_printable_line(heading)


def _format_summary(message: Message, problem: ProblemEntry) -> str:
    if message.status == RESOLVED and problem.why:
        return f"{problem.what} (ended because {problem.why})"
    return problem.what


def format_text(message: Message, *, brief: bool = False) -> str:
    """`brief`: without the reasons of consequences."""
    lines = ["This receiver gets the faults of the swarm.", ""] if message.status == TEST else []
    for problem in message.problems:
        lines.append(
            f"Resolved: {_format_summary(message, problem)}" if message.status == RESOLVED else _format_problem(problem)
        )
        lines += [f"  - {entry.what if brief else _format_problem(entry)}" for entry in problem.consequences]
        if problem.hint:
            lines.append(f"  Hint: {problem.hint}")
        if problem.level and message.status == FIRING:
            lines.append(f"  Level: {problem.level}")
        group = [problem, *problem.consequences]
        lines.append(f"  Check: {', '.join(dict.fromkeys(map(check_of, group)))}")
        # A cause may be noticed later than its consequences.
        began = min((entry.since for entry in group if entry.since), default="")
        lines.append(f"  Began: {_format_time(began)}")
        if problem.key in message.ended:
            lines.append(f"  Ended: {_format_time(message.ended[problem.key])}")
        lines.append("")
    if message.still_open:
        lines += [f"Still open: {what}" for what in message.still_open[:STILL_OPEN_LINES_MAX]]
        if len(message.still_open) > STILL_OPEN_LINES_MAX:
            lines.append("Still open: further faults, which shoal alerts lists")
        lines.append("")
    return "\n".join(
        map(_to_printable_line, [*lines, f"Reported by {message.manager} at {_format_time(message.time)}"])
    )


def _format_problem(problem: ProblemEntry) -> str:
    return f"{problem.what}: {problem.why}" if problem.why else problem.what


def _format_time(time: str) -> str:
    return f"{time[:10]} {time[11:19]} UTC"


def _to_printable_line(value: str) -> str:
    return "".join(char if char.isprintable() else " " for char in value)


def _fit_to_chat_limit(full: str, brief: str) -> str:
    for value in (full, brief):
        if len(value.encode()) <= CHAT_BYTES:
            return value
    return brief.encode()[: CHAT_BYTES - len(_CUT.encode())].decode(errors="ignore") + _CUT


def request(type_: str, message: Message) -> Request:
    """For the receivers that speak HTTP."""
    if type_ == "slack":
        return _build_slack_request(message)
    if type_ == "ntfy":
        return _build_ntfy_request(message)
    # Each key gets a resolution of its own, so a program finds each among the problems.
    body = replace(
        message,
        title=format_title(message),
        text=format_text(message),
        problems=with_consequence_entries(message.problems),
    )
    return Request(_JSON, msgspec.json.encode(body))


def _build_slack_request(message: Message) -> Request:
    full, brief = (
        _escape_for_slack(f"{format_title(message)}\n{format_text(message, brief=brief)}") for brief in (False, True)
    )
    body = {"text": _fit_to_chat_limit(full, brief), "mrkdwn": False, "unfurl_links": False, "unfurl_media": False}
    return Request(_JSON, msgspec.json.encode(body))


def _escape_for_slack(value: str) -> str:
    """Slack's links and mentions need `<`. Other chats with this format also act on a bare @channel."""
    return html.escape(_MENTION.sub("@\u200b", value), quote=False)


def _build_ntfy_request(message: Message) -> Request:
    heading = format_title(message)
    if not heading.isascii() or "=?" in heading or "\\" in heading:  # ntfy decodes RFC 2047
        heading = f"=?UTF-8?B?{base64.b64encode(heading.encode()).decode()}?="
    headers = {
        "Content-Type": "text/plain; charset=utf-8",
        "Title": heading,
        "Priority": "high" if message.status == FIRING else "default",
        "Tags": "rotating_light" if message.status == FIRING else "white_check_mark",
    }
    return Request(headers, _fit_to_chat_limit(format_text(message), format_text(message, brief=True)).encode())


def build_email(destination: Destination, message: Message) -> EmailMessage:
    mail = EmailMessage(SMTP)
    mail["Subject"] = format_title(message).replace("=?", "= ?")  # or it would be decoded, to any characters
    mail["From"], mail["To"] = destination.sender, ", ".join(destination.recipients)
    mail["Date"] = format_datetime(datetime.fromisoformat(message.time))
    mail["Message-ID"] = f"<{message.id}@{destination.sender.rpartition('@')[2]}>"
    mail["Auto-Submitted"] = "auto-generated"
    mail.set_content(format_text(message), cte="quoted-printable")
    return mail
