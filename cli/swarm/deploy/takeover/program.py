"""The process that the leader starts for a deployment whose client has gone. Its input is a `Takeover` as JSON."""

import sys

from api.types.takeover import Takeover
from base import decoding
from cli.swarm.deploy.takeover import verdict


def main(host: str) -> int:
    return verdict.main(host, decoding.from_json(sys.stdin.buffer.read(), Takeover))
