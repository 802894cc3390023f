"""Opens the client for a command's `-H` and `--context`."""

from __future__ import annotations

import argparse

from api.client.client import Client, segment
from api.client.target import resolve
from api.errors import InvalidArgument
from api.wire.hosts import DEFAULT_HOST
from cli import output


def connect(args: argparse.Namespace, *, changes: bool) -> Client:
    """`changes`: the command changes the swarm, so it names a remote target first. Raises as `resolve`."""
    target = resolve(args.host, args.context)
    if changes and (not target.is_local or (target.context and target.host != DEFAULT_HOST)):
        output.note(f"target: {target.name}")
    return Client(target)


def service_path(service: str) -> str:
    """Raises InvalidArgument."""
    return f"/services/{segment(require_not_empty(service))}"


def require_not_empty(service: str) -> str:
    if not service:
        raise InvalidArgument("the service's name is empty: docker service ls lists the names")
    return service
