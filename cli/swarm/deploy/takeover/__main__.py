"""`python -I -m cli.swarm.deploy.takeover HOST`, with an `api.types.takeover.Takeover` as its input."""

from __future__ import annotations

import sys

from api.types.takeover import Takeover
from base import decoding
from cli.swarm.deploy.takeover.verdict import main

if __name__ == "__main__":
    sys.exit(main(sys.argv[1], decoding.from_json(sys.stdin.buffer.read(), Takeover)))
