"""`shoal version`."""

from collections.abc import Sequence
from typing import Any

from api.errors import ShoalError
from cli import output
from cli.parser import Parser
from cli.swarm.common.connection import connect
from daemon.version import SHORT_DIGITS, with_commit


def main(words: Sequence[str]) -> str:
    parser = Parser("version", "Print the version of this program, and that of the daemon that it uses.", [""])
    parser.add_target()
    args = parser.parse(words)
    output.print_line(f"client: {with_commit()}")
    try:
        with connect(args, changes=False, accepts_any_release=True, is_for_one_host=True) as client:
            server_version = client.get("/version", dict[str, Any])
            return output.make_printable(f"daemon: {_own_version(server_version)} at {client.target.name}")
    except ShoalError as error:  # a laptop may have no swarm yet
        output.warn(error.message)
        return ""


def _own_version(response: dict[str, Any]) -> str:
    """`Version` is that of the dockerd whose API the daemon has."""
    for component in response.get("Components") or ():
        if component["Name"] == "Shoal":
            commit = component.get("Details", {}).get("GitCommit", "")
            return f"{component['Version']}+{commit[:SHORT_DIGITS]}" if commit else str(component["Version"])
    return f"not Shoal, but an engine of version {response['Version']}"
