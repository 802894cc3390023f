"""An upgrade closes no published port by surprise."""

from collections.abc import Sequence
from importlib import resources
from typing import Final, NamedTuple

from api.errors import Upstream
from base.hints import with_sudo
from base.text import parse_release_series
from cli import output
from cli.swarm.nodes.host import Host


class Check(NamedTuple):
    """A release that may close ports."""

    name: str
    """The argument of `cli/host/closingports.py`."""
    series: tuple[int, int]
    confirmation: str
    """Without this file, the package stops such an upgrade (script/package). It lasts until the next boot, so each
    release has its own."""
    line: str
    """For the plan, with the two columns of the program's output."""


_CHECKS: Final = (
    Check(
        "ports",
        (0, 10),
        "/run/shoal-upgrade-confirmed",
        "its firewall will decide on port {}. If that should stay public, run there: {}",
    ),
    Check(
        "rules",
        (0, 11),
        "/run/shoal-docker-user-confirmed",
        "this rule will begin to apply, and may close published ports: {}. If it is outdated, run there: {}",
    ),
)


def select_checks(running: str, offered: str) -> list[Check]:
    """Takes two versions."""
    return [check for check in _CHECKS if parse_release_series(running) < check.series <= parse_release_series(offered)]


def list_risks(host: Host, checks: Sequence[Check]) -> list[str]:
    """A line of the plan for each thing that may close a port."""
    program = resources.files("cli.host").joinpath("closingports.py").read_bytes()  # it runs only on Linux
    lines = []
    for check in checks:
        try:
            printed = host.run('python3 -I - "$1"', check.name, what="check the firewall", stdin=program)
        except Upstream as error:  # the package would stop there too, so this needs the same confirmation
            lines.append(f"a firewall may close its published ports: {error.message}")
        else:
            rows = (line.rpartition("\t") for line in printed.splitlines())
            lines += [check.line.format(subject, with_sudo(command)) for subject, _, command in rows]
    return list(map(output.make_printable, dict.fromkeys(lines)))


def confirm(host: Host, checks: Sequence[Check]) -> None:
    host.run('touch "$@"', *(check.confirmation for check in checks), what="confirm the upgrade")
