"""Owners by name or number (`--chown`, and `USER` for WORKDIR), looked up in the image's own files."""

from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from api.errors import InvalidArgument
from base.text import parse_whole_number
from worker.engine.builder.steps.fileattrs import ROOT
from worker.engine.containers.rootfs.inroot import read_text
from worker.engine.files.root import Root
from worker.engine.runtime.users import MAX_ID, resolve

_UNCLEAR = "unable to convert uid/gid chown string to host mapping"


class OwnerIds(NamedTuple):
    owner: tuple[int, int]
    unknown: Sequence[str] = ()
    """Names that the image does not have."""


def owner_of(chown: str, merged: Path, *, classic: bool) -> OwnerIds:
    """User and group of `USER[:GROUP]` in a root. Raises InvalidArgument."""
    if not chown:
        return OwnerIds(ROOT)
    root = Root(merged)
    passwd, groups = read_text(root, "/etc/passwd"), read_text(root, "/etc/group")
    if classic:
        return OwnerIds(_resolve_classic(chown, passwd, groups))
    owner = owner_by(chown, passwd, groups)
    if owner.unknown and root.is_empty():
        raise InvalidArgument(f"{_UNCLEAR}: an empty image has no user or group {owner.unknown[0]}")
    return owner


def owner_by(chown: str, passwd: str, groups: str) -> OwnerIds:
    """As BuildKit has it: a number stands for the group of the same number, too, and a user's name for the user's own
    group. An unknown user is root, and an unknown group changes nothing. Pure."""
    user, colon, group = chown.partition(":")
    unknown: list[str] = []
    uid = gid = _parse_id(user)
    if uid is None or gid is None:
        try:
            known = resolve(user, passwd, "").user
            uid, gid = known.uid, known.gid
        except InvalidArgument:
            unknown.append(user)
            uid, gid = ROOT
    if colon:
        wanted = _parse_id(group)
        try:
            gid = wanted if wanted is not None else resolve(f"0:{group}", "", groups).user.gid
        except InvalidArgument:
            unknown.append(group)
    return OwnerIds((uid, gid), unknown)


def _parse_id(text: str) -> int | None:
    """The id that needs no look into files; None for a name."""
    if text in ("", "root"):
        return 0
    number = parse_whole_number(text)
    return number if number is not None and number <= MAX_ID else None


def _resolve_classic(chown: str, passwd: str, groups: str) -> tuple[int, int]:
    """Without a group, a user stands for the group of the same name or number."""
    user, _, group = chown.partition(":")
    try:
        uid = resolve(user, passwd, "").user.uid
    except InvalidArgument:
        raise InvalidArgument(f"{_UNCLEAR}: can't find uid for user {user}: no such user: {user}") from None
    try:
        return uid, resolve(f"0:{group or user}", passwd, groups).user.gid
    except InvalidArgument:
        name = group or user
        raise InvalidArgument(f"{_UNCLEAR}: can't find gid for group {name}: no such group: {name}") from None
