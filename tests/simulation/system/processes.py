"""Runs simulations for tests. Each needs a process of its own, because it replaces parts of the standard library.

The processes come from `forkserver.py`, because importing the product takes about two seconds.
"""

import atexit
import json
import os
import subprocess
import sys
import tempfile

from lab.paths import ROOT

PACKAGE = "tests.simulation.system"


class ForkServer:
    """A child process with the product of `tree`. It starts with the first run."""

    def __init__(self, tree=ROOT):
        self._tree = tree
        self._process = None

    def run(self, module, *words):
        """As `subprocess.run` of `python -m`, with the output as text."""
        with tempfile.NamedTemporaryFile("r") as stdout, tempfile.NamedTemporaryFile("r") as stderr:
            status = self._ask({"module": module, "words": words, "stdout": stdout.name, "stderr": stderr.name})
            return subprocess.CompletedProcess([module, *words], status, stdout.read(), stderr.read())

    def close(self):
        if self._process is not None:
            process, self._process = self._process, None
            process.communicate()

    def _ask(self, request):
        self._process = self._process or self._start()
        try:
            self._process.stdin.write(json.dumps(request).encode() + b"\n")
            if not (response := self._process.stdout.readline()):
                raise RuntimeError(f"the fork server has ended with status {self._process.wait()}")
        except BaseException:
            self.close()  # after a test's timeout, the next test would get this run's response
            raise
        return int(response)

    def _start(self):
        # Without a fixed seed, sets of strings have another order in each replay.
        environment = os.environ | {"PYTHONHASHSEED": "0"}
        environment.pop("PYTHONDONTWRITEBYTECODE", None)
        command, pipe = [sys.executable, "-m", f"{PACKAGE}.forkserver"], subprocess.PIPE
        return subprocess.Popen(command, cwd=self._tree, env=environment, stdin=pipe, stdout=pipe, bufsize=0)


_shared = ForkServer()
atexit.register(_shared.close)


def simulate(*words, server=_shared):
    """`words`: the options of `__main__.py`."""
    return server.run(PACKAGE, "--no-shorten", *words)


def play(module, case):
    """Plays one of the fixed cases of `module`."""
    return _shared.run(module.__name__, case)
