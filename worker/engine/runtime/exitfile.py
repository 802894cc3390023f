"""The file with the end of a process, written by its monitor. Standard library only.

A reader sees the whole file or nothing; with `sync` also after a power cut.
"""

import os

from base import smallfiles


def exit_code(status: int) -> int:
    """A wait status as an exit code: 128 and the signal for a killed process."""
    code = os.waitstatus_to_exitcode(status)
    return code if code >= 0 else 128 - code


def write(path: str, content: str, *, sync: bool) -> None:
    """A failing write is ignored: the directory was removed or the disk is full, and connected clients are still
    notified."""
    temporary = path + ".tmp"
    try:
        smallfiles.write(temporary, content, 0o600, sync=sync)
        os.rename(temporary, path)
        if not sync:
            return
        directory = os.open(os.path.dirname(path), os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
        try:
            os.fsync(directory)
        finally:
            os.close(directory)
    except OSError:
        pass
