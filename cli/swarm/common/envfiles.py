"""The names in env files. Only Compose interprets their values."""

import re
from pathlib import Path
from typing import Final

from cli.swarm.common import userfiles

_ASSIGNMENT: Final = re.compile(r"^[ \t]*(?:export[ \t]+)?([A-Za-z_][\w.-]*)[ \t]*[=:]", re.MULTILINE)


def read_names(path: Path) -> set[str]:
    """Returns nothing for a missing file. A pipe is not read, because Compose needs its content."""
    try:
        text = userfiles.read_text(path) if path.is_file() else ""
    except OSError:  # Compose reports it, if the file is required
        return set()
    return set(_ASSIGNMENT.findall(text))
