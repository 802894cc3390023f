"""Docker Swarm, driven by the docker CLI."""

from benchmarks.peers import nodes
from benchmarks.peers.programs import version
from benchmarks.peers.system import IMAGE, MANAGER, NODES, PORT, PUBLISHED_PORT, SCRIPT, UPDATE_BATCH, App
from lab import swarm
from lab.lab import Lab
from lab.paths import newest, tool
from lab.state import Engine


def docker_versions() -> dict[str, str]:
    """Of dockerd and its runtimes."""
    programs = (newest("dockerd"), newest("containerd"), tool("runc"))
    return {program.name: version(program) for program in programs}


class Swarm:
    engine: Engine = "dockerd-28"
    # Virtual IPs and the routing mesh of dockerd need IPVS, which not every kernel has.
    endpoint_mode, publish_mode = "dnsrr", "host"

    def versions(self) -> dict[str, str]:
        return docker_versions()

    def start(self, lab: Lab) -> None:
        nodes.on_each(NODES, lab.start)
        swarm.form(lab)
        lab.docker(MANAGER, "network", "create", "--driver=overlay", "apps")

    def create(self, lab: Lab, app: App) -> None:
        options = [
            f"--name={app.name}",
            f"--replicas={app.replicas}",
            f"--env=RELEASE={app.release}",
            "--constraint=node.role==worker",
            "--network=apps",
            f"--endpoint-mode={self.endpoint_mode}",
            f"--update-parallelism={UPDATE_BATCH}",
        ]
        if app.published:
            options.append(f"--publish=published={PUBLISHED_PORT},target={PORT},mode={self.publish_mode}")
        lab.docker(MANAGER, "service", "create", "--detach", *options, IMAGE, "sh", "-c", SCRIPT)

    def update(self, lab: Lab, app: App) -> None:
        lab.docker(MANAGER, "service", "update", "--detach", f"--env-add=RELEASE={app.release}", app.name)

    def converged(self, lab: Lab, app: App) -> bool:
        states = lab.docker(
            MANAGER, "service", "ps", "-f=desired-state=running", "--format={{.CurrentState}}", app.name
        )
        return states.count("Running") == app.replicas

    def remove(self, lab: Lab, app: App) -> None:
        lab.docker(MANAGER, "service", "rm", app.name)
