"""`shoal recover`: lists rebuilt records and unknown containers. Changes nothing without `--remove`."""

from collections.abc import Iterator, Sequence

from api.client.client import Client
from api.client.target import local_target
from api.server.routers.recovery import Losses, Removal
from base.hostsocket import DEFAULT_HOST
from cli import consent
from cli.parser import Parser


def main(words: Sequence[str]) -> str:
    parser = Parser(
        "recover",
        examples=["", "--remove 4f2a9c1e07b3"],
        description="List rebuilt databases, and containers that have no record. Such containers keep running, and "
        "keep their files, until you remove them.",
    )
    parser.add_argument("--remove", nargs="+", metavar="ID", help="stop and remove these unknown containers")
    parser.add_argument(
        "--remove-all",
        action="store_true",
        help="remove all of them; the next start also removes unreferenced images, layers and volume mounts",
    )
    consent.add_flags(parser)
    parser.add_argument("-H", "--host", default=DEFAULT_HOST, help="unix socket of the daemon")
    args = parser.parse(words)
    with Client(local_target(args.host), version="") as client:
        if not args.remove and not args.remove_all:
            return "\n".join(describe(client.get("/debug/losses", Losses)))
        removal = Removal(ids=args.remove or [], all=args.remove_all)
        if not consent.plan_and_confirm(lambda: _plan_removal(client.get("/debug/losses", Losses), removal), args):
            return consent.DRY_RUN
        before = client.post("/debug/losses/remove", Losses, removal)
        after = client.get("/debug/losses", Losses)
    left = {container.id for container in after.unknown}
    gone = [container.id for container in before.unknown if container.id not in left]
    lines = [*(f"removed {container_id}" for container_id in gone), f"{len(left)} unknown containers are left"]
    return consent.conclude("\n".join(lines), "There is no way back")


def _plan_removal(losses: Losses, removal: Removal) -> Iterator[str]:
    for unknown in losses.unknown:
        if removal.all or unknown.id.startswith(tuple(removal.ids)):
            stop = "stop and " if unknown.running else ""
            yield f"{stop}delete container {unknown.id}, with the {unknown.bytes} bytes that it has written"
    if removal.all:
        yield "let the next start delete unreferenced images, layers and volume mounts"


def describe(losses: Losses) -> Iterator[str]:
    """The response in lines. Pure."""
    for rebuilt in losses.rebuilt:
        old_file = f"; the old file is {rebuilt.kept}" if rebuilt.kept else ""
        rest = "" if rebuilt.whole else "; something may be missing"
        yield (
            f"{rebuilt.file} was {rebuilt.reason} at {rebuilt.at} and rebuilt with {rebuilt.found} "
            f"records{rest}{old_file}"
        )
    for unknown in losses.unknown:
        state = "running" if unknown.running else "not running"
        yield f"container {unknown.id} has no record: {state}, wrote {unknown.bytes} bytes, {unknown.path}"
    if losses.unknown:
        yield "Remove them with: sudo shoal recover --remove ID, or --remove-all"
    elif all(rebuilt.whole for rebuilt in losses.rebuilt):
        yield "No missing records or unknown containers."
    else:
        yield "No unknown containers. If nothing is missing, run sudo shoal recover --remove-all"
