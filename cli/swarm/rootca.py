"""`shoal ca rotate`, `shoal ca status`: a manager replaces the swarm's root certificate and key (ca/rotation.py)."""

from collections.abc import Sequence

from api.types.debug import RootCaStatus
from cli.parser import Parser
from cli.swarm.common.connection import connect


def main(words: Sequence[str]) -> str:
    parser = Parser("ca", "Show or rotate the swarm's root CA.", ["status", "rotate"])
    parser.add_argument("command", choices=["rotate", "status"], help="start a rotation, or show the root")
    parser.add_target()
    args = parser.parse(words)
    rotate = args.command == "rotate"
    with connect(args, changes=rotate) as client:
        client.version = ""  # daemons of older API versions have these routes too
        status = client.post("/debug/rotate-root-ca" if rotate else "/debug/root-ca", RootCaStatus)
    if not status.rotating:
        return f"root {status.digest}; no rotation is in progress"
    waiting = ", ".join(status.waiting_for) or "none, so the rotation is finishing"
    return f"root {status.digest} is being replaced; nodes without a new certificate: {waiting}"
