"""`docker compose config`, with as much interpolation as the simulated projects need."""

import json
import re
from pathlib import Path

_REFERENCE = re.compile(r"\$\{(\w+)(\+|:?-)?([^}]*)\}")


def render(project, directory, words, text):
    """`text`: a document that the command has on its input, in place of the project's file."""
    document = text or json.dumps(project.compose_config(directory))
    env_files = [word.removeprefix("--env-file=") for word in words if word.startswith("--env-file=")]
    variables = {}
    for path in env_files or [directory / ".env"]:
        variables |= _read_env_file(path)

    def replace(match):
        name, operator, other = match.groups()
        if operator == "+":
            return other if name in variables else ""
        return variables.get(name, other)

    if "--no-interpolate" not in words:
        document = _REFERENCE.sub(replace, document)
    config = json.loads(document)
    for service in config["services"].values():
        for path in service.pop("env_file", ()):
            service["environment"] = _read_env_file(path)
    return json.dumps(config)


def _read_env_file(path):
    lines = Path(path).read_text().splitlines() if Path(path).exists() else []
    return dict(line.split("=", 1) for line in lines)
