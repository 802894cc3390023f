"""Translates the OCI runtime's error messages for users. Pure.

crun's words for the same failure change from release to release (tests have the words of 1.8, 1.21 and 1.28), but each
message ends with the kernel's own reason. So only the subject is taken from a message: the command, the working
directory, the container or something else.
"""

import re
from collections.abc import Mapping
from typing import Any

from api.errors import Internal, InvalidArgument, NotFound, ShoalError

_COMMAND = re.compile(
    r"open executable\b|executable (file|path)\b|cannot find `.*` in \$PATH|exec(v\w*)?\b"
    r"|the path `.*` (exists but it is not executable|is not a regular file)"
)
_OPENED = re.compile(r"(?:cannot )?open `(?P<path>.*)`: [^`]*")
_DIRECTORY = re.compile(r"f?chdir\b|getcwd\b")
_GONE = re.compile(r"(the )?(container|process)\b.* (does not exist|not running)\b|error opening file `.*/status`")
_CLIENTS_FAULT = (
    "not a directory",
    "permission denied",
    "no such file or directory",
    "executable file not found",  # runc's own words, and Docker's
)


def to_docker_error(action: str, message: str, process: Mapping[str, Any]) -> ShoalError:
    """The error for a failed create (`action` create) or exec.

    Docker's texts: the docker CLI maps `executable file not found` to exit code 127, `permission denied` to 126.
    """
    head = f"OCI runtime {action} failed: "
    command = (process.get("args") or [""])[0]
    reason = message.rpartition(": ")[2].lower()
    if action == "exec" and _GONE.match(message):
        return NotFound(f"{head}{message}: unknown")
    if _COMMAND.match(message) or _is_opening(message, command):
        if "/" not in command:  # entries other than programs do not count in the search
            reason = "executable file not found in $PATH"
        # A directory is refused as "operation not permitted"; clients look for Docker's word.
        reason = reason.replace("operation not permitted", "permission denied")
        return InvalidArgument(f'{head}exec: "{command}": {reason}: unknown')
    if _DIRECTORY.match(message):
        return InvalidArgument(
            f'{head}chdir to cwd ("{process.get("cwd")}") set in config.json failed: {reason}: unknown'
        )
    subject, colon, last = message.rpartition(": ")
    message = f"{subject}{colon}{last[:1].lower()}{last[1:]}"  # the kernel's reason as clients look for it
    if any(text in message.lower() for text in _CLIENTS_FAULT):
        return InvalidArgument(f"{head}{message}: unknown")
    return Internal(f"{head}{message}: unknown")


def _is_opening(message: str, command: str) -> bool:
    """Whether the command's own file could not be opened."""
    opened = _OPENED.fullmatch(message)
    return opened is not None and command != "" and f"/{opened['path']}".endswith(f"/{command.lstrip('/')}")
