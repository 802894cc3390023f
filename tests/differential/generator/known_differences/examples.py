"""The sequences of examples.txt."""

import json
import shlex
from pathlib import Path

from tests.differential.generator.requests import Request
from tests.differential.generator.sequence import Command, Sequence

_SHORT = {"R": ["run", "--name", "$N-c"], "D": ["run", "-d", "--name", "$N-c"], "S": ["busybox", "sleep", "1000"]}


def examples() -> list[Sequence]:
    lines = Path(__file__).with_suffix(".txt").read_text().splitlines()
    return [tuple(map(_command, line.split(" ; "))) for line in lines if line and not line.startswith("#")]


def _command(text: str) -> Command:
    if text.startswith("C "):
        text = f'POST /containers/create?name=$N-c {{"Image": "busybox", "Cmd": ["true"], {text[2:]}}}'
    if text.startswith(("GET ", "POST ")):
        method, path, *body = text.split(" ", 2)
        fields = json.loads(body[0]) if body else {}
        return Request((method, path), tuple((name, json.dumps(value)) for name, value in fields.items()))
    words = [word for argument in shlex.split(text) for word in _SHORT.get(argument, [argument])]
    if words[0] in ("run", "create"):
        words.insert(1, "--pull=never")
    length = 2 if words[0] in ("network", "volume") else 1
    return Command(tuple(words[:length]), (), tuple(words[length:]))
