"""Names what has the space of a full disk, and the command that frees it. Pure."""

import shlex
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from typing import Final, NamedTuple

from api.types.usage import HostFinding
from base.hostsocket import DOCKER
from base.text import human_size
from daemon.features.hostchecks.shortages import BUILDS, Amounts, describe_largest_users, find_largest, user_of
from worker.engine.containers.model import ContainerRecord

_PREVENTION: Final = "give what a service writes a volume or a limit, or enlarge the disk"


class DiskUse(NamedTuple):
    user: str
    """Uses with the same name count together."""
    size: int
    remedy: str


def of_layer(record: ContainerRecord, size: int) -> DiskUse:
    user = user_of(record)
    if user == BUILDS:
        return DiskUse(user, size, "cancel the running build, or enlarge the disk")
    if not record.is_task:
        remedy = (
            f"to delete it with the files that it has outside volumes, run on the node: {DOCKER} rm -f {record.name}"
        )
        return DiskUse(user, size, remedy)
    # With start-first, the old task keeps its files until the new one runs, which needs another node.
    remedy = (
        f"to delete the files that it has written outside volumes, run shoal restart {user}. If that cannot replace "
        f"the task, run on the node: {DOCKER} stop {record.name}"
    )
    return DiskUse(user, size, remedy)


def of_log(record: ContainerRecord, path: Path, size: int) -> DiskUse:
    remedy = (
        f"to empty that log, run on the node: sudo truncate -s 0 {shlex.quote(str(path))}*. Then limit it with the "
        "logging option max-size"
    )
    return DiskUse(f"the log of {user_of(record)}", size, remedy)


def of_volume(name: str, size: int) -> DiskUse:
    remedy = "delete files in that volume, enlarge the disk, or move it to another node with shoal volume move SERVICE"
    return DiskUse(f"volume {name}", size, remedy)


def of_images(size: int, unused_bytes: int) -> list[DiskUse]:
    """A prune frees nothing of the images in use, so they count apart."""
    remedy = f"to remove those that no service needs, run on the node: {DOCKER} image prune -a; or enlarge the disk"
    return [DiskUse("unused images", unused_bytes, remedy), DiskUse("images in use", size - unused_bytes, "")]


def of_build_cache(size: int) -> DiskUse:
    return DiskUse("the build cache", size, f"to remove the build cache, run on the node: {DOCKER} builder prune -a")


def of_other_files(used_bytes: int, known: Iterable[DiskUse], mount_point: Path) -> DiskUse:
    command = f"sudo du -xh -d 3 {shlex.quote(str(mount_point))} | sort -h | tail"
    remedy = f"to find the largest directories, run on the node: {command}"
    return DiskUse("other files of the host", used_bytes - sum(use.size for use in known), remedy)


def check_disk(uses: Sequence[DiskUse], cleared: Amounts) -> Iterator[HostFinding]:
    """`uses`: empty unless the disk is nearly full. `cleared`: what ended tasks have recently given back.

    While the disk is nearly full, the managers say so in their own words, with the reason and the hint from here."""
    if not uses and not cleared:
        return
    sizes: dict[str, float] = {}
    for use in uses:
        sizes[use.user] = sizes.get(use.user, 0) + use.size
    peaks = {user: max(sizes.get(user, 0), cleared.get(user, 0)) for user in {*sizes, *cleared}}
    what = "the disk is nearly full"
    if cleared:
        names = ", ".join(user for user, _ in find_largest(cleared))
        what = f"the disk ran full, and the files of ended tasks of {names} were removed"
    largest = find_largest(peaks)
    # The hint is about the space that is in use now: a service whose files were cleared has none to give back.
    remedies = {use.user: use.remedy for use in sorted(uses, key=lambda use: use.size) if use.remedy}
    hint = next((remedies[user] for user, _ in find_largest(sizes) if user in remedies), _PREVENTION)
    yield HostFinding(
        check="disk",
        what=what,
        why=describe_largest_users(f"{user} ({human_size(amount)})" for user, amount in largest),
        hint=hint,
    )
