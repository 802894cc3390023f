"""`shoal alerts`: the swarm's problems, and who is told of them."""

import argparse
import re
import sys
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Final

import msgspec

from api.client.client import Client, segment
from api.client.responses import decode
from api.errors import InvalidArgument, Unavailable
from api.rules.wording import discord
from api.types.alerts import ALL, TYPES, AlertsReport, DeliveryResult, ReceiverBody, SettingsBody, SilenceBody
from api.types.overview import Problem, ProblemEntry
from base.clock import NS, parse_duration
from cli import output
from cli.output import make_printable
from cli.parser import NODE, SERVICE, STACK, Parser
from cli.swarm.common import userfiles
from cli.swarm.common.connection import connect

TEST_S: Final = 90.0
"""More than a manager waits for a receiver."""
_FROM_INPUT: Final = "- reads it from standard input, which keeps it out of the shell's history"


def main(words: Sequence[str]) -> str:
    args = _build_parser().parse(words)
    with connect(args, changes=args.run not in (_show_alerts, _send_test_alert)) as client:
        return str(args.run(client, args))


def _build_parser() -> Parser:
    parser = Parser(
        "alerts",
        "Show the swarm's problems, and configure the notifications about its faults.",
        ["", "add ops --type slack https://hooks.slack.com/services/T0/B0/KEY", "test", "silence w1 --for 2h"],
    )
    parser.add_argument("--json", action="store_true", help="print JSON")
    parser.add_target()
    parser.set_defaults(run=_show_alerts)
    commands = parser.add_subparsers(metavar="COMMAND")

    def command(name: str, run: Callable[[Client, argparse.Namespace], str], purpose: str, *examples: str) -> Parser:
        description = f"{purpose[0].upper()}{purpose[1:]}."
        subparser = commands.add_parser(name, help=purpose, description=description, examples=examples)
        subparser.add_target(nested=True)
        subparser.set_defaults(run=run)
        return subparser

    ls = command("ls", _show_alerts, "list problems, receivers and silences (the default)", "")
    ls.add_argument("--json", action="store_true", default=argparse.SUPPRESS, help="print JSON")

    add = command(
        "add",
        _add_receiver,
        "add a receiver",
        "pager https://example.com/hook",
        "phone --type ntfy https://ntfy.sh/TOPIC",
        "mail smtp://USER:PASSWORD@mail.example.com --from shoal@example.com --to ops@example.com",
    )
    add.add_argument("name", help="a name of your choice")
    add.add_argument("url", help=f"its address, with any login; {_FROM_INPUT}")
    add.add_argument(
        "--type", choices=TYPES, help="default: by the URL for SMTP, Slack, Discord and ntfy.sh, else webhook"
    )
    add.add_argument("--from", dest="sender", default="", metavar="ADDRESS", help="for smtp: the sender")
    add.add_argument("--to", action="append", default=[], metavar="ADDRESS", help="for smtp: a recipient; repeatable")
    add.add_argument("--ca-file", metavar="FILE", help="trust these roots instead of the host's")
    add.add_argument("--replace", action="store_true", help="change the receiver if it exists")

    command("rm", _remove_receiver, "remove a receiver", "pager").add_argument("name", help="the receiver")

    test = command(
        "test", _send_test_alert, "send a test message from this manager, and fail unless it is accepted", "", "pager"
    )
    test.add_argument("name", nargs="?", default="", help="only to this receiver")

    settings = command(
        "set", _change_settings, "change settings", "--name production", "--heartbeat https://hc-ping.com/KEY"
    )
    settings.add_argument("--name", help="the swarm's name in messages")
    settings.add_argument("--delay", type=_parse_seconds, metavar="DURATION", help="how long a fault lasts first (30s)")
    settings.add_argument("--heartbeat", metavar="URL", help=f"for an outside monitor; '' for none; {_FROM_INPUT}")
    settings.add_argument(
        "--heartbeat-interval", type=_parse_seconds, metavar="DURATION", help="between heartbeats (1m)"
    )

    target = f"{NODE}|{STACK}|{SERVICE}"
    silence = command(
        "silence", _add_silence, "send no faults of something for a time", "w1 --for 2h", f"{ALL} --for 20m"
    )
    silence.add_argument("target", metavar=target, help=f"also a check, a problem's key, or {ALL}")
    silence.add_argument(
        "--for", dest="seconds", type=_parse_seconds, default=3600, metavar="DURATION", help="default 1h"
    )
    silence.add_argument("--comment", default="", help="the reason, for others")
    unsilence = command("unsilence", _remove_silence, "end a silence early", "w1")
    unsilence.add_argument("target", metavar=target, help="as given to silence")
    return parser


def _parse_seconds(text: str) -> int:
    try:
        return int(text[:-1]) * 86400 if re.fullmatch(r"[0-9]+d", text) else parse_duration(text) // NS
    except ValueError, OverflowError:
        raise argparse.ArgumentTypeError(f"invalid duration {text!r}: expected one like 90s, 2h or 3d") from None


def _read_url(argument: str) -> str:
    url = make_printable(sys.stdin.readline().strip() if argument == "-" else argument)
    if argument == "-" and not url:
        raise InvalidArgument("standard input has no URL")
    return url


def _type_of(url: str) -> str:
    if discord.slack_url(url) is not None:
        return "slack"
    starts = {"smtp": "smtp", "https://hooks.slack.com/": "slack", "https://ntfy.sh/": "ntfy"}
    without_login = re.sub(r"//[^/]*@", "//", url, count=1)
    return next((type_ for start, type_ in starts.items() if without_login.startswith(start)), "webhook")


def _receiver_path(name: str) -> str:
    if not name or "/" in name:  # a URL in the name's place must not reach the logs
        raise InvalidArgument("invalid receiver name: the name comes first, then the URL")
    return f"/swarm/alerts/receivers/{segment(name)}"


def _add_receiver(client: Client, args: argparse.Namespace) -> str:
    try:
        roots = userfiles.read_text(Path(args.ca_file)) if args.ca_file else ""
    except OSError as error:
        raise InvalidArgument(f"cannot read {args.ca_file}: {error.strerror}") from None
    path, url = _receiver_path(args.name), _read_url(args.url)
    body = ReceiverBody(
        type=args.type or _type_of(url),
        url=url,
        sender=make_printable(args.sender),
        recipients=[make_printable(recipient) for recipient in args.to],
        ca_certificate=roots,
        replace=args.replace,
    )
    client.request("POST", path, body)
    return f"receiver {args.name} ({body.type}) is set; check it with shoal alerts test {args.name}"


def _remove_receiver(client: Client, args: argparse.Namespace) -> str:
    client.request("DELETE", _receiver_path(args.name))
    return f"receiver {args.name} removed"


def _send_test_alert(client: Client, args: argparse.Namespace) -> str:
    with client.timeout(TEST_S):
        results = client.post("/swarm/alerts/test", list[DeliveryResult], receiver=args.name)
    for result in results:
        output.print_line(f"{result.name}: {result.error or 'delivered'}")
    if failed := [result.name for result in results if result.error]:
        raise Unavailable(f"the test failed for {', '.join(failed)}")
    # Some services, such as the workflows of Microsoft Teams, accept a message and then drop it.
    output.note("Has the message arrived? Shoal sees only that it was accepted.")
    return ""


def _change_settings(client: Client, args: argparse.Namespace) -> str:
    body = SettingsBody(
        name=args.name and make_printable(args.name),
        delay_seconds=args.delay,
        heartbeat_url=args.heartbeat and _read_url(args.heartbeat),
        heartbeat_seconds=args.heartbeat_interval,
    )
    if body == SettingsBody():
        raise InvalidArgument("set needs at least one setting")
    client.request("POST", "/swarm/alerts/settings", body)
    return "\n".join(_format_settings(client.get("/swarm/alerts", AlertsReport)))


def _add_silence(client: Client, args: argparse.Namespace) -> str:
    body = SilenceBody(target=make_printable(args.target), seconds=args.seconds, comment=make_printable(args.comment))
    client.request("POST", "/swarm/alerts/silences", body)
    return "\n".join(_format_silences(client.get("/swarm/alerts", AlertsReport)))


def _remove_silence(client: Client, args: argparse.Namespace) -> str:
    client.request("DELETE", "/swarm/alerts/silences", target=make_printable(args.target))
    return f"the silence of {make_printable(args.target)} has ended"


def _show_alerts(client: Client, args: argparse.Namespace) -> str:
    content, problems = client.request("GET", "/swarm/alerts"), client.request("GET", "/swarm/troubles", grouped=1)
    if args.json:
        return output.as_json(msgspec.json.decode(content) | {"Problems": msgspec.json.decode(problems)})
    report = decode(content, AlertsReport)
    sections = (
        _format_problems(decode(problems, list[Problem])),
        _format_receivers(report),
        _format_silences(report),
        _format_settings(report),
    )
    return "\n\n".join(filter(None, map("\n".join, sections)))


def _format_problems(problems: Sequence[Problem]) -> Iterator[str]:
    def sentence(problem: ProblemEntry) -> str:
        return make_printable(f"{problem.what}: {problem.why}" if problem.why else problem.what)

    if not problems:
        yield "No problems."
    for root in problems:
        yield f"{root.severity:<9}{sentence(root)}"
        lines = [f"- {sentence(consequence)}" for consequence in root.consequences]
        if root.hint:
            lines.append(f"Hint: {root.hint}")
        level = f"; level {root.level}" if root.level else ""
        lines.append(f"Since {output.format_time(root.since)}{level}; key {root.key}")
        yield from (f"{'':<9}{make_printable(line)}" for line in lines)


def _format_receivers(report: AlertsReport) -> Iterator[str]:
    rows = [
        (
            receiver.name,
            receiver.type,
            str(len(receiver.open)),
            str(receiver.queued),
            output.format_time(receiver.last_delivery),
            receiver.error,
        )
        for receiver in report.receivers
    ]
    if rows:
        yield output.format_table([("RECEIVER", "TYPE", "OPEN", "QUEUED", "LAST DELIVERY", "ERROR"), *rows])
    else:
        yield "Nobody is told of faults: add a receiver with shoal alerts add NAME URL"


def _format_silences(report: AlertsReport) -> Iterator[str]:
    if rows := [(silence.target, output.format_time(silence.until), silence.comment) for silence in report.silences]:
        yield output.format_table([("SILENCED", "UNTIL", "COMMENT"), *rows])


def _format_settings(report: AlertsReport) -> Iterator[str]:
    yield f"Name:       {make_printable(report.name)}"
    yield f"Delay:      {report.delay_seconds} s"
    failing = f", failing: {make_printable(report.heartbeat_error)}" if report.heartbeat_error else ""
    yield f"Heartbeat:  every {report.heartbeat_seconds} s{failing}" if report.heartbeat_seconds else "Heartbeat:  none"
