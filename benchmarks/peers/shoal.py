"""Shoal: the commands of Docker Swarm, with the default virtual IPs and routing mesh."""

from benchmarks.peers.programs import version
from benchmarks.peers.swarm import Swarm
from lab.paths import VENV_BIN
from lab.state import Engine


class Shoal(Swarm):
    engine: Engine = "shoald"
    endpoint_mode, publish_mode = "vip", "ingress"

    def versions(self) -> dict[str, str]:
        return {"shoald": version(VENV_BIN / "shoald")}
