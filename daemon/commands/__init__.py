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
        run: Callable[[Sequence[str]], str] = getattr(import_module(f"daemon.commands.{module}"), function)
        return run(words)


COMMANDS = {
    "debug": Command("ask the daemon: network-check, network-rekey, rebalance", "debug:main"),
    "plan": Command("what `docker stack deploy` would change", "plan:main"),
    "status": Command("rollouts, canaries, schedules, home nodes, scaling, and why tasks wait", "status:main"),
    "promote": Command("update all tasks of a service to the spec of its canary", "status:promote"),
    "ca": Command("the swarm's root certificate: status, rotate", "rootca:main"),
    "backup": Command("write this manager's swarm to a sealed file", "backup:run_backup"),
    "restore": Command("bring a swarm back from such a file", "backup:run_restore"),
    "import-docker": Command("take over what a dockerd of this host has", "dockerimport.command:main"),
    "doctor": Command("check this host and its swarm, and say what is wrong", "doctor.command:main"),
    "recover": Command("list rebuilt records and unknown containers; remove the latter", "recover:main"),
    "open": Command("show what this engine and its swarm do, in a browser", "open:main"),
    "install": Command("make shoald a service of systemd", "install:install"),
    "uninstall": Command("stop it and remove the service; data stays", "install:uninstall"),
}
