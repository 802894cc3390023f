"""Nomad: one server, and clients with the Docker driver."""

import json
from typing import Any

from benchmarks.peers import nodes
from benchmarks.peers.observer import get, network_of
from benchmarks.peers.programs import install, version
from benchmarks.peers.swarm import docker_versions
from benchmarks.peers.system import IMAGE, MANAGER, PORT, PUBLISHED_PORT, SCRIPT, UPDATE_BATCH, WORKERS, App
from lab.lab import Lab
from lab.paths import LabError
from lab.state import Engine

AGENT = """
data_dir = "/var/lib/nomad"
disable_update_check = true
consul {
  auto_advertise = false
  server_auto_join = false
  client_auto_join = false
}
"""
SERVER = """
server {
  enabled = true
  bootstrap_expect = 1
}
"""
# The env_* fingerprinters would ask the metadata services of cloud providers.
CLIENT = """
client {
  enabled = true
  servers = ["%s"]
  options = {
    "fingerprint.denylist" = "env_aws,env_azure,env_digitalocean,env_gce,consul,vault"
  }
}
"""


def job(app: App) -> str:
    """The job specification. With the default reservations, 100 tasks would need 10 GHz and 30 GB."""
    return f"""
job "{app.name}" {{
  group "web" {{
    count = {app.replicas}
    update {{
      max_parallel = {UPDATE_BATCH}
      min_healthy_time = "0s"
    }}
    network {{
      port "http" {{
        to = {PORT}
        {f"static = {PUBLISHED_PORT}" if app.published else ""}
      }}
    }}
    service {{
      name = "{app.name}"
      provider = "nomad"
      port = "http"
    }}
    task "web" {{
      driver = "docker"
      config {{
        image = "{IMAGE}"
        args = {json.dumps(["sh", "-c", SCRIPT])}
        ports = ["http"]
      }}
      env {{
        RELEASE = "{app.release}"
      }}
      resources {{
        cpu = 20
        memory = 32
      }}
    }}
  }}
}}
"""


class Nomad:
    engine: Engine = "dockerd-28"

    def __init__(self) -> None:
        self._nomad = install("nomad", "nomad=1.11") / "bin/nomad"

    def versions(self) -> dict[str, str]:
        return {"nomad": version(self._nomad)} | docker_versions()

    def start(self, lab: Lab) -> None:
        def start_agent(node: str, role: str) -> None:
            config = nodes.write(lab, node, "/var/lib/nomad.hcl", AGENT + role)
            nodes.start(lab, node, self._nomad, "agent", f"-config={config}")

        def ready() -> bool:
            found = self._get(lab, "nodes")
            return sum(node["Status"] == "ready" and node["Drivers"]["docker"]["Healthy"] for node in found) == len(
                WORKERS
            )

        # A client that finds no leader or no dockerd tries again only after 15 to 30 s, so it starts last.
        start_agent(MANAGER, SERVER)
        nodes.on_each(WORKERS, lab.start)
        nodes.wait(lambda: self._get(lab, "status/leader"), "Nomad's leader")
        nodes.on_each(WORKERS, lambda node: start_agent(node, CLIENT % lab.host(MANAGER).address))
        nodes.wait(ready, "Nomad's clients")

    def create(self, lab: Lab, app: App) -> None:
        file = nodes.write(lab, MANAGER, f"/var/lib/{app.name}.nomad.hcl", job(app))
        nodes.run(lab, MANAGER, self._nomad, "job", "run", "-detach", file)

    def update(self, lab: Lab, app: App) -> None:
        self.create(lab, app)

    def converged(self, lab: Lab, app: App) -> bool:
        deployment = self._get(lab, f"job/{app.name}/deployment")
        return deployment is not None and deployment["Status"] == "successful"

    def remove(self, lab: Lab, app: App) -> None:
        nodes.run(lab, MANAGER, self._nomad, "job", "stop", "-detach", "-purge", app.name)

    def _get(self, lab: Lab, path: str) -> Any:
        """Polls without the CLI, because each of its starts would take CPU time from the agents."""
        body = get(network_of(lab, MANAGER), "127.0.0.1", 4646, f"/v1/{path}")
        if body is None:
            raise LabError(f"GET /v1/{path} failed")
        return json.loads(body or "null")
