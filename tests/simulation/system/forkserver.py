"""Imports the product once, and then runs each requested module in a forked process, as `python -m` would.

`processes.py` is the client. A request is a line of JSON on stdin, and the response is a line with the exit status.
The server ends when stdin does, so it does not outlive a client that was killed.
"""

import json
import os
import runpy
import select
import signal
import sys
import traceback

from tests.simulation.system import search


def main():
    os.setpgid(0, 0)  # one signal must reach a run and its children, and not the client
    search.prepare()
    for line in sys.stdin:
        print(_run(json.loads(line)), flush=True)


def _run(request):
    ended, held_by_child = os.pipe()
    if (child := os.fork()) == 0:  # noqa: TID251 - this process has no threads
        _run_and_exit(**request)
    os.close(held_by_child)
    # The client sends nothing during a run, so stdin is readable only if the client has gone.
    if sys.stdin in select.select([sys.stdin, ended], [], [])[0]:
        os.killpg(os.getpid(), signal.SIGKILL)
    os.close(ended)
    return os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])


def _run_and_exit(module, words, stdout, stderr):
    status = 1
    try:
        for descriptor, path in enumerate([os.devnull, stdout, stderr]):
            os.dup2(os.open(path, os.O_RDWR), descriptor)
        status = _run_module(module, words)
    except BaseException:  # noqa: BLE001 - a forked child must not return into its parent's code
        traceback.print_exc()
    finally:
        sys.stdout.flush()
        os._exit(status)


def _run_module(module, words):
    sys.argv[1:] = words
    try:
        runpy.run_module(module, run_name="__main__", alter_sys=True)
    except SystemExit as ending:
        return int(ending.code or 0)
    return 0


if __name__ == "__main__":
    main()
