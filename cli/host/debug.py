"""`shoal debug QUESTION [-H unix:///path]`: an operator's question to this host's daemon.

`network-check`: the state of the data plane of swarm networks. `network-rekey`: the same, after this host has taken
another key for sending on encrypted networks. `rebalance`: the tasks of the swarm that would move to even out the load,
on a manager; no task moves.
"""

from collections.abc import Sequence

from api.client.client import Client
from api.client.target import local_target
from base.hostsocket import DEFAULT_HOST
from cli import output
from cli.parser import Parser


def main(words: Sequence[str]) -> str:
    parser = Parser(
        "debug",
        "Repair this node's overlay networks, rotate its encryption key, or preview rebalancing.",
        ["network-check", "rebalance"],
    )
    parser.add_argument("question", choices=["network-check", "network-rekey", "rebalance"])
    parser.add_argument("-H", "--host", default=DEFAULT_HOST, help="unix socket of the daemon")
    args = parser.parse(words)
    with Client(local_target(args.host), version="") as client:
        return output.as_json(client.request("POST", f"/debug/{args.question}"))
