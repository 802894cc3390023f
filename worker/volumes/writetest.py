"""The program with which `sandbox.try_once` writes a file. Standard library only."""

from pathlib import Path


def main(path: str) -> str | None:
    """Returns the error, which the interpreter prints."""
    try:
        Path(path).touch()
    except OSError as error:
        return str(error)
    return None
