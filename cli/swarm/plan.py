"""`shoal plan -c compose.yaml STACK`: the changes of a `docker stack deploy`, before it runs."""

from __future__ import annotations

import argparse
import contextlib
import sys
from collections.abc import Sequence

from api.client.apiclient import socket_of
from api.client.stackplan import dry_run, evaluate, lines
from api.errors import InvalidArgument
from api.wire.hosts import DEFAULT_HOST


def main(words: Sequence[str]) -> str:
    """Returns the text for the user. Raises the docker CLI's complaints about the file, NotFound without a docker
    CLI, and InvalidArgument after printing a plan with a refusal."""
    parser = argparse.ArgumentParser(prog="shoald plan", description="Preview what `docker stack deploy` would change.")
    parser.add_argument("-c", "--compose-file", action="append", required=True, help="as for docker stack deploy")
    parser.add_argument("--prune", action="store_true", help="as for docker stack deploy")
    parser.add_argument("-H", "--host", default=DEFAULT_HOST, help="unix socket of a manager's daemon")
    parser.add_argument("stack")
    given = parser.parse_args(list(words))
    target = socket_of(given.host)
    files = [word for file in given.compose_file for word in ("-c", file)]
    changes = dry_run(target, [*files, *["--prune"] * given.prune, given.stack])
    results = evaluate(target, changes)
    text = "\n".join(lines(changes, results)) or "nothing would change"
    refusal = next((result for result in results if result.error), None)
    if refusal is None:
        return text
    with contextlib.suppress(BrokenPipeError):
        sys.stdout.write(f"{text}\n")
        sys.stdout.flush()
    raise InvalidArgument(f"docker stack deploy would fail at {refusal.name}: {refusal.error}")
