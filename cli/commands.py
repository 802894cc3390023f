"""An operator's commands besides the daemon itself: `shoald COMMAND`. Each is loaded on demand."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from importlib import import_module

import msgspec


class Command(msgspec.Struct, frozen=True):
    """`path` is `module:function`: takes the words after the command's name, returns the text for the user. Raises
    ShoalError."""

    help: str
    entry_point: str

    def run(self, words: Sequence[str]) -> str:
        module, _, function = self.entry_point.partition(":")
        run: Callable[[Sequence[str]], str] = getattr(import_module(f"cli.{module}"), function)
        return run(words)


COMMANDS = {
    "deploy": Command(
        "build a Compose file's images, deploy it as a stack, and wait for it", "swarm.deploy.command:main"
    ),
    "run": Command("run a one-off command with a service's image, secrets and networks", "swarm.oneoff.command:main"),
    "debug": Command("repair overlay networks, rotate their keys, or preview rebalancing", "swarm.debug:main"),
    "plan": Command("preview what `docker stack deploy` would change", "swarm.plan:main"),
    "status": Command(
        "show rollouts, canaries, schedules, home nodes, autoscaling and waiting tasks", "swarm.status:main"
    ),
    "promote": Command("update all tasks of a service to the spec of its canary", "swarm.status:promote"),
    "http": Command("show and configure the HTTP proxy and its certificates", "swarm.httpproxy:main"),
    "volume": Command("list, move, back up and restore volumes; fail over to a standby copy", "swarm.volume:main"),
    "ca": Command("show or rotate the swarm's root CA", "swarm.rootca:main"),
    "backup": Command("back up the swarm's state to an encrypted file", "host.backup:run_backup"),
    "restore": Command("restore a swarm from a backup", "host.backup:run_restore"),
    "import-docker": Command(
        "import images, volumes, networks and containers from dockerd", "host.dockerimport.command:main"
    ),
    "doctor": Command("check this host and its swarm for problems", "host.doctor.command:main"),
    "recover": Command("list rebuilt records and unknown containers; remove the latter", "host.recover:main"),
    "open": Command("serve the web UI", "host.open:main"),
    "install": Command("install and start the systemd service", "host.install:install"),
    "uninstall": Command("stop and remove the systemd service, and keep all data", "host.install:uninstall"),
}
