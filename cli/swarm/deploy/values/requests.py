"""Reads and writes a stack's values through the API."""

import shlex

from api.client.client import Client
from api.types.values import ValuesBody, ValuesView
from cli.swarm.common.retry import call_with_retries
from cli.swarm.deploy.lock import Lock, stack_path
from cli.swarm.deploy.values.stored import Stored


def read(client: Client, stack: str, *, revision: int = 0, name: str = "") -> Stored:
    """Raises NotFound for a stack without stored values. `name`: what the user has asked for, for the audit log."""
    path = f"{stack_path(stack)}/values"
    return Stored(call_with_retries(lambda: client.get(path, ValuesView, revision=revision, name=name)))


def read_names(client: Client, stack: str) -> Stored:
    """As `read`, with empty data."""
    return Stored(call_with_retries(lambda: client.get(f"{stack_path(stack)}/value-names", ValuesView)))


def write(client: Client, stack: str, lock: Lock, body: ValuesBody) -> None:
    body.token = lock.token
    call_with_retries(lambda: client.request("POST", f"{stack_path(stack)}/values", body))


def clear(client: Client, stack: str, lock: Lock) -> None:
    call_with_retries(lambda: client.request("DELETE", f"{stack_path(stack)}/values", token=lock.token))


def format_command(verb: str, stack: str, *words: str) -> str:
    """For advice. It names the stack, so that it works in any directory."""
    return shlex.join(["shoal", "env", verb, "--stack", stack, *words])
