"""The table of commands. Each is loaded on demand."""

import gc
from collections.abc import Callable, Sequence
from importlib import import_module
from typing import Final, NamedTuple

lazy from cli.parser import DESCRIBE, Described, Parser


class Command(NamedTuple):
    help: str
    entry_point: str
    """`module:function`, below `cli`. The function takes the words after the command's name, parses them with a
    `Parser` before it does anything else, and returns the text for the user. It raises ShoalError."""
    returns_data: bool = False
    """Its result is the user's data. That of any other is a message, which may name further commands."""

    @property
    def takes_target(self) -> bool:
        """Whether it acts on the swarm of `-H` and `--context`."""
        return self.entry_point.startswith(("swarm.", "host.open:", "version:"))

    @property
    def is_for_this_host(self) -> bool:
        # The web UI is the daemon's code, but a client of the API.
        return self.entry_point.startswith("host.") and not self.takes_target

    def run(self, words: Sequence[str]) -> str:
        module, _, function = self.entry_point.partition(":")
        was_enabled = gc.isenabled()
        gc.disable()  # imports leave little garbage, and looking for it takes a noticeable part of their time
        try:
            run: Callable[[Sequence[str]], str] = getattr(import_module(f"cli.{module}"), function)
        finally:
            if was_enabled:
                gc.enable()
        return run(words)

    def parser(self) -> Parser:
        try:
            self.run([DESCRIBE])
        except Described as described:
            return described.parser
        raise AssertionError(f"{self.entry_point} has not called Parser.parse")


GROUPS: Final = {
    "Stacks and services": {
        "deploy": Command("build a Compose file's images, deploy it, and wait", "swarm.deploy.command:main"),
        "env": Command(
            "store a stack's variables and passwords in the swarm", "swarm.env.command:main", returns_data=True
        ),
        "ls": Command("list the stacks", "swarm.stacks.lists:list_stacks"),
        "ps": Command("list the tasks of a stack or service", "swarm.stacks.lists:list_tasks"),
        "scale": Command("set the number of replicas of services", "swarm.stacks.updates:scale"),
        "restart": Command("replace the tasks of a stack or service", "swarm.stacks.updates:restart"),
        "stop": Command("stop a stack or services, and keep their data", "swarm.stacks.suspension:stop"),
        "start": Command("start a stopped stack or stopped services", "swarm.stacks.suspension:start"),
        "rm": Command("remove a stack, and with --volumes its data", "swarm.stacks.remove:remove_stack"),
        "history": Command(
            "list a stack's deployments, and show what they changed", "swarm.deploy.history:main", returns_data=True
        ),
        "rollback": Command("roll a whole stack back to an earlier deployment", "swarm.deploy.rollback:main"),
        "status": Command("show services: rollouts, canaries, schedules, problems", "swarm.status:main"),
        "stats": Command("show the CPU and memory of services and nodes", "swarm.stats:main"),
        "logs": Command("print the logs of a stack or service, from all nodes", "swarm.logs:main"),
        "timeline": Command("list past events, failed tasks and problems", "swarm.timeline:main"),
        "exec": Command("run a command in a running task, on any node", "swarm.execute:main"),
        "forward": Command("forward a local port to a task", "swarm.forward:main"),
        "run": Command("run a one-off command with a service's settings", "swarm.oneoff.command:main"),
        "promote": Command("update all tasks of a service to its canary", "swarm.stacks.updates:promote"),
        "plan": Command("preview what `docker stack deploy` would change", "swarm.plan:main", returns_data=True),
    },
    "The swarm": {
        "node": Command("list nodes; add, upgrade, reboot and remove hosts", "swarm.nodes.command:main"),
        "volume": Command("list, move, back up, restore and remove volumes", "swarm.volume:main"),
        "site": Command("back up the whole site, and restore it on new hosts", "swarm.site.command:main"),
        "http": Command("show and configure the HTTP proxy and its certificates", "swarm.httpproxy:main"),
        "open": Command("serve the web UI", "host.open:main"),
        "access": Command("issue, list and revoke client certificates", "swarm.access.command:main"),
        "audit": Command("show who changed what, from the logs of all nodes", "swarm.audit:main", returns_data=True),
        "alerts": Command("list problems, and send faults to chat, phone or email", "swarm.alerts:main"),
        "wireguard": Command("show or switch the encryption of traffic between nodes", "swarm.wireguard:main"),
        "ca": Command("show or rotate the swarm's root CA", "swarm.rootca:main"),
    },
    "This host": {
        "install": Command("install and start the systemd service", "host.install:install"),
        "uninstall": Command("stop and remove the systemd service, and keep all data", "host.install:uninstall"),
        "doctor": Command("check this host and its swarm for problems", "host.doctor.command:main"),
        "backup": Command("back up the managers' state (not volumes) to a file", "host.backup:run_backup"),
        "restore": Command("restore the managers' state from such a file", "host.backup:run_restore"),
        "import-docker": Command(
            "import images, volumes and containers from dockerd", "host.dockerimport.command:main"
        ),
        "recover": Command("list or remove containers that have lost their record", "host.recover:main"),
        "debug": Command("repair overlay networks, or preview rebalancing", "host.debug:main"),
        "version": Command("print the versions of this program and of the daemon", "version:main"),
        "completion": Command("print the completion script for bash or zsh", "completion:main", returns_data=True),
    },
}
COMMANDS: Final = {name: command for group in GROUPS.values() for name, command in group.items()}
