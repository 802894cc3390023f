"""How a message writes a command, so that the client can adapt it to its user (`cli.output.with_target`). Pure."""

from typing import Final

FOR_ADMINISTRATOR: Final = "An administrator can run: "
"""Precedes a command for another person, which lasts to the end of the line."""
ROOT_PROGRAMS: Final = ("apt", "firewall-cmd", "iptables", "journalctl", "nft", "sysctl", "systemctl", "ufw")
"""A message writes these with sudo, as it does the commands of `shoal` for a host."""


def with_sudo(commands: str) -> str:
    """`commands`: one, or several that `&&` joins."""
    return " && ".join(f"sudo {command}" for command in commands.split(" && ")) if commands else ""
