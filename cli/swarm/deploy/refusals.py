"""The error for a deployment that is refused before it changes anything."""

from collections.abc import Iterable

from api.errors import InvalidArgument
from cli import output
from cli.swarm.deploy.notes import group_notes


def refusal(reason: str, entries: Iterable[str], *advice: str) -> InvalidArgument:
    lines = [f"nothing was deployed{reason}:", *(f"  {entry}" for entry in group_notes(entries)), *advice]
    return InvalidArgument("\n".join(map(output.make_printable, filter(None, lines))))
