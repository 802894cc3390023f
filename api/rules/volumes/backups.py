"""The settings of a backup as users write them: repository, credentials and retention. Pure."""

import re
from collections.abc import Mapping
from typing import Final, NamedTuple

from api.errors import InvalidArgument
from api.rules.wording.logins import LOGIN
from base.text import decode_text_file, parse_whole_number

NEWEST_KEPT: Final = 5
RETENTION_UNITS: Final = ("last", "hourly", "daily", "weekly", "monthly", "yearly")
KNOWN_HOSTS: Final = "SSH_KNOWN_HOSTS"
CA_CERTIFICATE: Final = "CERTIFICATE"
PASSWORD: Final = "RESTIC_PASSWORD"
VARIABLES: Final = (
    PASSWORD,
    "AWS_ACCESS_KEY_ID",
    "AWS_SECRET_ACCESS_KEY",
    "AWS_SESSION_TOKEN",
    "AWS_DEFAULT_REGION",
)
"""Passed to restic. Others are refused, because some of them make it run programs."""

_COMMENT = re.compile(r"[ \t]#")
_SFTP = re.compile(r"sftp:(?P<login>\w[\w.-]*@\w[\w.-]*):(?P<path>.+)", re.ASCII)
_SFTP_URL = re.compile(
    r"sftp://(?P<user>\w[\w.-]*)@(?P<host>\w[\w.-]*|\[[0-9a-fA-F:]+\])(:(?P<port>\d{1,5}))?/.+", re.ASCII
)
_S3 = re.compile(r"s3:(https?://)?[\w\[][\w.:\[\]-]*/.+", re.ASCII)
_S3_LOGIN = re.compile(rf"s3:(?:https?://|(?!https?://))(?:{LOGIN}|[^/]*:\d+/[^/]*@)")
"""Digits are no port if an `@` follows where the bucket's name would be."""
_PEM = re.compile(r"^-----BEGIN ([A-Z ]+)-----\n(?:(?!-----BEGIN ).*\n)*?-----END \1-----$", re.MULTILINE)
"""A block ends before the next one begins, so that no line is read twice."""


class Credentials(NamedTuple):
    variables: dict[str, str]
    ssh_key: str
    known_hosts: str
    certificates: str
    """Of a private CA behind an S3 endpoint."""


def check_location(text: str) -> None:
    """Raises InvalidArgument for anything but a directory, an SFTP location or an S3 bucket."""
    known = text.startswith("/") or ssh_destination(text) is not None or _S3.fullmatch(text)
    if not known or not text.isprintable():
        raise InvalidArgument(
            f"invalid backup repository {text!r} (examples: /mnt/backups, sftp:user@host:/srv/backups, "
            "s3:s3.example.com/bucket)"
        )


def refuse_password(location: str) -> None:
    """Raises InvalidArgument for a password in an S3 location, where everybody can read it and restic ignores it."""
    if _S3_LOGIN.match(location):
        raise InvalidArgument("the repository's location has a user or password. Put them into the credentials")


def refuse_misread_password(location: str) -> None:
    """For stored locations: release 0.2.0 accepted a password. restic ignores one without a slash. It reads the start
    of any other as a port, and quotes that part in its error."""
    if not re.match(r"s3:https?://[^/]*@", location):
        refuse_password(location)


def ssh_destination(location: str) -> tuple[str, int] | None:
    """`user@host` and the port of an SFTP repository."""
    if (match := _SFTP_URL.fullmatch(location)) is not None:
        return f"{match['user']}@{match['host'].strip('[]')}", int(match["port"] or 22)
    match = _SFTP.fullmatch(location)
    return (match["login"], 22) if match is not None else None


def parse_retention(text: str) -> dict[str, int]:
    """`daily=7,weekly=4`. Raises InvalidArgument."""
    keep = {}
    if text.strip():
        for part in text.split(","):
            unit, _, number = part.strip().partition("=")
            count = parse_whole_number(number)
            if unit not in RETENTION_UNITS or unit in keep or not count or count > 1_000_000:
                raise InvalidArgument(
                    f"invalid retention rule {text!r} (example: daily=7,weekly=4; units: {', '.join(RETENTION_UNITS)})"
                )
            keep[unit] = count
    return keep


def format_retention_flags(keep: Mapping[str, int]) -> list[str]:
    """For `restic forget`. A period keeps only its last snapshot, so a backup after an accident would remove the last
    good one. `last` alone means what it says."""
    counts = {unit: count for unit, count in keep.items() if unit in RETENTION_UNITS}
    if counts.keys() - {"last"}:
        counts["last"] = max(counts.get("last", 0), NEWEST_KEPT)
    return [f"--keep-{unit}={count}" for unit, count in counts.items()]


def parse_credentials(content: bytes) -> Credentials:
    """Lines of `NAME=value`, and PEM blocks. Raises InvalidArgument, whose message has nothing of the content."""
    try:
        text = decode_text_file(content).replace("\r\n", "\n")
    except ValueError:
        raise InvalidArgument("the backup credentials are not UTF-8 text") from None
    try:
        return _parse_credentials(text.replace("\r", "\n"))
    except InvalidArgument:
        if (earlier := earlier_reading(content)) is None:
            raise
        return earlier


def earlier_reading(content: bytes) -> Credentials | None:
    """Release 0.2.0 took a CR for a character of the value, so a repository's password may have the following lines.
    None if that makes no difference."""
    try:
        text = decode_text_file(content).replace("\r\n", "\n")
        return _parse_credentials(text) if "\r" in text.strip() else None
    except ValueError, InvalidArgument:
        return None


def other_readings(content: bytes) -> list[Credentials]:
    """For a repository that refuses the password of `parse_credentials`.

    That password keeps a comment at the end of its line, because existing repositories have it so, and nodes of release
    0.5.0 must open new ones. A repository that restic has created from the same file in a shell lacks the comment.
    """
    credentials = parse_credentials(content)
    password = credentials.variables[PASSWORD]
    readings = [earlier_reading(content)]
    if (plain := _without_comment(password)) not in ("", password):
        readings.append(credentials._replace(variables=credentials.variables | {PASSWORD: plain}))
    return [reading for reading in readings if reading is not None]


def _without_comment(value: str) -> str:
    comment = _COMMENT.search(value)
    return _unquote(value[: comment.start()].rstrip()) if comment is not None else value


def _unquote(value: str) -> str:
    return value[1:-1] if len(value) > 1 and value[0] == value[-1] and value[0] in "'\"" else value


def _parse_credentials(text: str) -> Credentials:
    blocks = [(match[1], f"{match[0]}\n") for match in _PEM.finditer(text)]
    variables, hosts = {}, []
    for number, line in enumerate(_PEM.sub(lambda match: "\n" * match[0].count("\n"), text).split("\n"), 1):
        if not line.strip() or line.lstrip().startswith("#"):
            continue
        name, equals, value = line.strip().removeprefix("export ").partition("=")
        if not equals or name not in (*VARIABLES, KNOWN_HOSTS) or "\0" in value:
            raise InvalidArgument(
                f"line {number} of the backup credentials is not NAME=value with one of these names: "
                f"{', '.join(VARIABLES)}, {KNOWN_HOSTS}"
            )
        if name not in (PASSWORD, KNOWN_HOSTS):  # keys and regions have no spaces
            value = _without_comment(value)
        value = _unquote(value)
        if name == KNOWN_HOSTS:
            hosts.append(f"{value}\n")
        else:
            variables[name] = value
    if not variables.get(PASSWORD):
        raise InvalidArgument("the backup credentials have no line RESTIC_PASSWORD=...")
    return Credentials(
        variables,
        "".join(block for kind, block in blocks if kind.endswith("PRIVATE KEY")),
        "".join(hosts),
        "".join(block for kind, block in blocks if kind == CA_CERTIFICATE),
    )
