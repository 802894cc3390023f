"""`userns-remap`: the subordinate ids for containers, and the matching data root, as with dockerd.

The setting names a user, `user:group`, or their numbers. `default` is the user `dockremap`, made if missing.
"""

import grp
import logging
import pwd
from collections.abc import Sequence
from pathlib import Path

from msgspec.structs import replace

from api.errors import InvalidArgument
from base.programs import ProgramError, run_program
from daemon.config.settings import Config
from worker.engine.idmap import IdMap, join_ranges

log = logging.getLogger(__name__)

OWN_USER = "dockremap"
SUBUID, SUBGID = Path("/etc/subuid"), Path("/etc/subgid")
FIRST, SIZE = 100_000, 65_536
"""For ranges made here."""


def apply_remapping(config: Config) -> Config:
    """The configuration with its ids, and with a data root of their own, so nothing mixes. Raises InvalidArgument for
    an unknown user, and for a user without subordinate ids."""
    if not config.userns_remap:
        return config
    name, number = _resolve_user(config.userns_remap)
    if number == 0:
        log.warning("userns-remap: root cannot be mapped to itself; containers use the host's user namespace")
        return config
    uids, gids = (ranges_of(_read_or_empty(path), name, number) for path in (SUBUID, SUBGID))
    for ranges, path in ((uids, SUBUID), (gids, SUBGID)):
        if not ranges:
            raise InvalidArgument(f"userns-remap: {path} has no range for the user {name}")
    ids = IdMap(join_ranges(uids), join_ranges(gids))
    return replace(config, ids=ids, data_root=config.data_root / "{}.{}".format(*ids.root))


def ranges_of(text: str, name: str, number: int) -> list[tuple[int, int]]:
    """(first id, size) of a user's ranges in /etc/subuid or /etc/subgid, by name or number; the lowest come first.
    Pure."""
    return sorted((first, size) for owner, first, size in _parse_ranges(text) if owner in (name, str(number)))


def free_range(*texts: str) -> int:
    """The first of SIZE ids outside of all ranges in these files. Pure."""
    free = FIRST
    for first, size in sorted((first, size) for text in texts for _, first, size in _parse_ranges(text)):
        if first < free + SIZE:
            free = max(free, first + size)
    return free


def _parse_ranges(text: str) -> list[tuple[str, int, int]]:
    ranges = []
    for line in text.splitlines():
        owner, *numbers = line.strip().split(":")
        if len(numbers) == 2 and all(number.isdecimal() for number in numbers):
            ranges.append((owner, int(numbers[0]), int(numbers[1])))
    return ranges


def _read_or_empty(path: Path) -> str:
    try:
        return path.read_text()
    except FileNotFoundError:
        return ""


def _resolve_user(setting: str) -> tuple[str, int]:
    """Name and number. The group only has to exist: its members' ids are the user's own."""
    user, colon, group = setting.partition(":")
    if setting == "default":
        _make_own_user()
        user = OWN_USER
    try:
        account = pwd.getpwuid(int(user)) if user.isdecimal() else pwd.getpwnam(user)
    except KeyError:
        raise InvalidArgument(f"userns-remap: there is no user {user!r}") from None
    group = group if colon else user
    try:
        _ = grp.getgrgid(int(group)) if group.isdecimal() else grp.getgrnam(group)
    except KeyError:
        raise InvalidArgument(f"userns-remap: there is no group {group!r}") from None
    return account.pw_name, account.pw_uid


def _make_own_user() -> None:
    """Idempotent, also after half of the work."""
    try:
        pwd.getpwnam(OWN_USER)
    except KeyError:
        _run_command(["useradd", "--system", "--user-group", "--no-create-home", "--shell", "/bin/false", OWN_USER])
        log.info("created the user for userns-remap name=%s", OWN_USER)
    number = pwd.getpwnam(OWN_USER).pw_uid
    texts = [_read_or_empty(SUBUID), _read_or_empty(SUBGID)]
    first = free_range(*texts)
    for text, flag in zip(texts, ("--add-subuids", "--add-subgids"), strict=True):
        if not ranges_of(text, OWN_USER, number):
            _run_command(["usermod", flag, f"{first}-{first + SIZE - 1}", OWN_USER])


def _run_command(command: Sequence[str]) -> None:
    try:
        run_program(command, timeout_s=30)
    except ProgramError as error:
        raise InvalidArgument(f"userns-remap: failed to create the user {OWN_USER}: {error}") from None
