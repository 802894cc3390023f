"""The user of a process: `HostConfig`-style `user[:group]`, looked up in the image's own passwd and group files. Pure;
the caller reads these files safely (inside the root)."""

import contextlib
from collections.abc import Iterator, Sequence

import msgspec

from api.errors import InvalidArgument
from base.text import parse_whole_number
from worker.engine.runtime.spec import User

MAX_ID = 2**31 - 1


class Identity(msgspec.Struct, frozen=True):
    """A resolved user; `home` goes into HOME when the environment has none."""

    user: User
    home: str = "/"


class _Account(msgspec.Struct, frozen=True):
    name: str
    uid: int
    gid: int
    home: str


class _Group(msgspec.Struct, frozen=True):
    name: str
    gid: int
    members: Sequence[str]


def resolve(requested: str, passwd: str, group: str, extra_groups: Sequence[str] = ()) -> Identity:
    """Resolve `user`, `uid`, `user:group`, ...; "" is root. `extra_groups` are `HostConfig.GroupAdd`.

    A number needs no entry; a name does. Without a `:group` the user's entry gives the group, and the group file the
    additional groups.

    Raises:
        InvalidArgument: `unable to find user X: no matching entries in passwd file` and the like.
    """
    user_part, colon, group_part = requested.partition(":")
    user_part = user_part or "0"
    account = _find_account(user_part, list(_parse_accounts(passwd)))
    groups = list(_parse_groups(group))
    if colon and group_part:
        gid = _find_gid(group_part, groups)
        additional: list[int] = []
    else:
        gid = account.gid
        additional = [entry.gid for entry in groups if account.name and account.name in entry.members]
    additional += [_find_gid(name, groups) for name in extra_groups]
    # The primary group is among the additional groups: a process can't drop restrictions on a group by changing its
    # primary group (CVE-2022-36109).
    unique = tuple(dict.fromkeys((gid, *additional)))
    return Identity(User(account.uid, gid, unique), account.home or "/")


def resolve_owner(requested: str, passwd: str, group: str) -> tuple[int, int]:
    """The uid and gid of files that are copied in for this user. Raises InvalidArgument with the words of dockerd's
    `cp`, which are not those of a start."""
    user_part, _, group_part = requested.partition(":")
    with _translate_lookup_errors("user", user_part, "passwd"):
        account = _find_account(user_part or "0", list(_parse_accounts(passwd)))
    with _translate_lookup_errors("group", group_part, "group"):
        return account.uid, _find_gid(group_part, list(_parse_groups(group))) if group_part else account.gid


@contextlib.contextmanager
def _translate_lookup_errors(kind: str, name: str, file: str) -> Iterator[None]:
    try:
        yield
    except InvalidArgument as error:
        words = f'failed to look up {kind} "{name}" in container: no matching entries in {file} file'
        raise InvalidArgument(words, legacy_message=error.message) from None


def _find_account(name: str, accounts: Sequence[_Account]) -> _Account:
    for account in accounts:
        if account.name == name:
            return account
    number = _parse_id(name)
    if number is None:
        raise InvalidArgument(f"unable to find user {name}: no matching entries in passwd file")
    for account in accounts:
        if account.uid == number:
            return account
    return _Account("", number, 0, "/")


def _find_gid(name: str, groups: Sequence[_Group]) -> int:
    for entry in groups:
        if entry.name == name:
            return entry.gid
    number = _parse_id(name)
    if number is None:
        raise InvalidArgument(f"unable to find group {name}: no matching entries in group file")
    return number


def _parse_id(text: str) -> int | None:
    """An id, None if `text` is a name.

    Raises:
        InvalidArgument: a number outside the range of ids.
    """
    if not (text.isascii() and text.removeprefix("-").isdecimal()):
        return None
    number = parse_whole_number(text)
    if number is None or number > MAX_ID:
        raise InvalidArgument(f"uids and gids must be in range 0-{MAX_ID}")
    return number


def _parse_rows(text: str) -> Iterator[list[str]]:
    for line in text.splitlines():
        stripped = line.strip()
        if stripped and not stripped.startswith("#"):
            yield stripped.split(":")


def _parse_accounts(text: str) -> Iterator[_Account]:
    """name:password:uid:gid:comment:home:shell; malformed lines are passed over, as the C library does."""
    for row in _parse_rows(text):
        ids = [parse_whole_number(field) for field in row[2:4]]
        if len(ids) == 2 and ids[0] is not None and ids[1] is not None:
            yield _Account(row[0], ids[0], ids[1], row[5] if len(row) > 5 else "")


def _parse_groups(text: str) -> Iterator[_Group]:
    for row in _parse_rows(text):
        number = parse_whole_number(row[2]) if len(row) > 2 else None
        if number is not None:
            members = row[3].split(",") if len(row) > 3 else []
            yield _Group(row[0], number, [name.strip() for name in members if name.strip()])
