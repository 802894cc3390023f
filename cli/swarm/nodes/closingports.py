"""The upgrade to the release whose published ports obey the host's firewall closes no port by surprise."""

from importlib import resources
from typing import Final

from api.errors import Upstream
from base.text import parse_release_series
from cli import output
from cli.swarm.nodes.host import Host

FIRST_SERIES: Final = (0, 10)
_CONFIRMED: Final = "/run/shoal-upgrade-confirmed"
"""Without this file, the package stops such an upgrade (script/package)."""


def is_affected(running: str, offered: str) -> bool:
    """Takes two versions."""
    return parse_release_series(running) < FIRST_SERIES <= parse_release_series(offered)


def list_ports(host: Host) -> list[str]:
    """A line of the plan for each port that may close."""
    program = resources.files("cli.host").joinpath("closingports.py").read_bytes()  # it runs only on Linux
    try:
        printed = host.run("python3 -I -", what="list the published ports", stdin=program)
    except Upstream as error:  # the package would stop there too, so this needs the same confirmation
        return [output.make_printable(f"a firewall may close its published ports: {error.message}")]
    return [
        output.make_printable(
            f"its firewall will decide on port {port}. If that should stay public, run there: {command}"
        )
        for port, _, command in (line.partition("\t") for line in printed.splitlines())
    ]


def confirm(host: Host) -> None:
    host.run(f"touch {_CONFIRMED}", what="confirm the upgrade")
