"""`shoald debug QUESTION [-H unix:///path]`: an operator's question to this host's daemon.

`network-check`: the state of the data plane of swarm networks. `network-rekey`: the same, after this host has taken
another key for sending on encrypted networks. `rebalance`: the tasks of the swarm that would move to even out the load,
on a manager; no task moves.
"""

from __future__ import annotations

import argparse
from collections.abc import Sequence

import msgspec

from api.client.unixhttp import UnixConnection
from api.errors import InvalidArgument, Unavailable
from api.wire.hosts import DEFAULT_HOST, split_host


def main(words: Sequence[str]) -> str:
    """The response as indented JSON. Raises as `ask`."""
    parser = argparse.ArgumentParser(
        prog="shoald debug",
        description="Repair this node's overlay networks, rotate its encryption key, or preview rebalancing.",
    )
    parser.add_argument("question", choices=["network-check", "network-rekey", "rebalance"])
    parser.add_argument("-H", "--host", default=DEFAULT_HOST, help="unix socket of the daemon")
    given = parser.parse_args(list(words))
    return msgspec.json.format(ask(given.host, given.question), indent=2).decode()


def ask(host: str, question: str, method: str = "POST", body: bytes | None = None) -> bytes:
    """The daemon's response in JSON. Raises InvalidArgument (also in the daemon's words), Unavailable (none
    answers)."""
    kind, path, _ = split_host(host)
    if kind != "unix":
        raise InvalidArgument(f"{host}: this command supports only unix sockets")
    connection = UnixConnection(path)
    try:
        headers = {"Content-Type": "application/json"} if body is not None else {}
        connection.request(method, f"/debug/{question}", body, headers)
        response = connection.getresponse()
        said = response.read()
    except OSError as error:
        raise Unavailable(f"cannot connect to shoald at {host}: {error}") from None
    finally:
        connection.close()
    if response.status != 200:
        raise InvalidArgument(str(msgspec.json.decode(said).get("message", "")))
    return said
