"""The start of an unprivileged process. The daemon runs it as a program, with a name for `ps` and its options as JSON
(`unprivileged.py`).

The process is root while it imports its module and while `prepare` reads files. After that it has no rights and no
files, and only then it reads what others send. `prepare(options)` returns the rest of the program: a coroutine function
that gets the connection to the daemon and the listening sockets. The process ends with this coroutine.
"""

import asyncio
import json
import logging
import socket

from base import chrooted, footprint, privileges


def main(_name: str, options: str) -> None:
    """Never in the daemon's own process: nothing brings the rights back."""
    startup = json.loads(options)
    logging.basicConfig(format="%(levelname)s %(message)s", level=startup["level"])
    run = footprint.import_module(startup["module"]).prepare(startup["options"])
    chrooted.preload()
    connection, *sockets = [socket.socket(fileno=descriptor) for descriptor in startup["descriptors"]]
    privileges.drop_privileges(
        startup["user"], startup["root"], network=startup["network"], outlives=startup["outlives"]
    )
    with asyncio.Runner() as runner:
        chrooted.exit_on_error_loop(runner.get_loop())
        runner.run(run(connection, sockets))
