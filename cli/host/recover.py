"""`shoald recover`: lists rebuilt records and unknown containers. Changes nothing without `--remove`."""

from __future__ import annotations

import argparse
from collections.abc import Iterator, Sequence

import msgspec

from api.server.routers.recovery import Losses, Removal
from api.wire.hosts import DEFAULT_HOST
from cli.swarm.debug import ask


def main(words: Sequence[str]) -> str:
    """Returns the text for the user. Raises InvalidArgument in the daemon's words, Unavailable without a response."""
    parser = argparse.ArgumentParser(
        prog="shoald recover",
        description="List rebuilt databases, and containers that have no record. Such containers keep running, and "
        "keep their files, until you remove them.",
    )
    parser.add_argument("--remove", nargs="+", metavar="ID", help="stop and remove these unknown containers")
    parser.add_argument(
        "--remove-all",
        action="store_true",
        help="remove all of them; the next start also removes unreferenced images, layers and volume mounts",
    )
    parser.add_argument("-H", "--host", default=DEFAULT_HOST, help="unix socket of the daemon")
    given = parser.parse_args(list(words))
    if not given.remove and not given.remove_all:
        return "\n".join(describe(msgspec.json.decode(ask(given.host, "losses", "GET"), type=Losses)))
    body = msgspec.json.encode(Removal(ids=given.remove or [], all=given.remove_all))
    before = msgspec.json.decode(ask(given.host, "losses/remove", "POST", body), type=Losses)
    after = msgspec.json.decode(ask(given.host, "losses", "GET"), type=Losses)
    left = {each.id for each in after.unknown}
    gone = [each.id for each in before.unknown if each.id not in left]
    return "\n".join([*(f"removed {each}" for each in gone), f"{len(left)} unknown containers are left"])


def describe(losses: Losses) -> Iterator[str]:
    """The response in lines. Pure."""
    for each in losses.rebuilt:
        kept = f"; the old file is {each.kept}" if each.kept else ""
        rest = "" if each.whole else "; something may be missing"
        yield f"{each.file} was {each.reason} at {each.at} and rebuilt with {each.found} records{rest}{kept}"
    for unknown in losses.unknown:
        state = "running" if unknown.running else "not running"
        yield f"container {unknown.id} has no record: {state}, wrote {unknown.bytes} bytes, {unknown.path}"
    if losses.unknown:
        yield "Remove them with: shoald recover --remove ID, or --remove-all"
    elif all(each.whole for each in losses.rebuilt):
        yield "No missing records or unknown containers."
    else:
        yield "No unknown containers. If nothing is missing, run shoald recover --remove-all"
