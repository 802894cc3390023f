"""Opens the client for a command's `-H` and `--context`."""

from __future__ import annotations

import argparse
import contextlib
import os

from api.client.client import Client, segment
from api.client.target import Target, resolve
from api.errors import InvalidArgument, ShoalError
from base.hostsocket import DEFAULT_HOST, DOCKER_SOCKET, SOCKET_DROP_IN
from cli import output


def connect(args: argparse.Namespace, *, changes: bool) -> Client:
    """`changes`: the command changes the swarm, so it names a remote target first. Raises as `resolve`."""
    target = name_target_in_hints(args.host, args.context)
    if changes and (not target.is_local or (target.context and target.host != DEFAULT_HOST)):
        output.note(f"target: {target.name}")
        output.has_named_target = True
    return Client(target)


def name_target_in_hints(host: str | None, context: str | None) -> Target:
    """Returns the target of these flags. From now on, the commands in messages reach it. Raises as `resolve`."""
    target = resolve(host, context)
    output.target_flag = output.docker_flag = _find_needed_flag(host, context, target)
    is_default = target.host == DEFAULT_HOST and not target.context and not os.environ.get("DOCKER_HOST")
    if is_default and not output.docker_flag and not _is_dockers_default(target):
        output.docker_flag = ["-H", DEFAULT_HOST]
    return target


def _find_needed_flag(host: str | None, context: str | None, target: Target) -> list[str]:
    """The flag that chose the target, unless a command without it reaches the same one."""
    with contextlib.suppress(ShoalError):
        if (not context and not host) or resolve() == target:
            return []
    return ["--context", context] if context else ["-H", host or ""]


def _is_dockers_default(target: Target) -> bool:
    """By the link of `shoal node add`, or by the second socket of `shoal install`."""
    return os.path.realpath(DOCKER_SOCKET) == os.path.realpath(target.path) or os.path.exists(SOCKET_DROP_IN)


def service_path(service: str) -> str:
    """Raises InvalidArgument."""
    return f"/services/{segment(require_not_empty(service))}"


def require_not_empty(service: str) -> str:
    if not service:
        raise InvalidArgument("the service's name is empty: shoal status --all lists the names")
    return service
