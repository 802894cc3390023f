"""Child interpreters, which must not depend on their files once they run."""

import subprocess
import sys

from base import interpreter

PROGRAM = """
import os, sys
lazy import early
{before}
lazy import late
lazy import json
sys.meta_path.clear()  # as after a chroot, or after an upgrade has removed the files
print(early.NAME, late.NAME, json.dumps(1))
"""
EAGER = "from base import interpreter; interpreter.import_eagerly()"


def run(directory, before):
    for name in ("early", "late"):
        (directory / f"{name}.py").write_text(f"NAME = {name!r}")
    program = f"import sys; sys.path += {[str(directory), interpreter.ROOT]}" + PROGRAM.format(before=before)
    return subprocess.run([sys.executable, "-IS", "-c", program], capture_output=True, text=True)


def test_pending_and_later_lazy_imports_are_done_at_once(tmp_path):
    assert "ModuleNotFoundError" in run(tmp_path, "").stderr
    assert run(tmp_path, EAGER).stdout == "early late 1\n"


def test_a_child_has_the_modules_that_the_standard_library_imports_lazily():
    def list_imports(command):
        return subprocess.run([command[0], "-Ximporttime", *command[1:]], capture_output=True, text=True).stderr

    # The module imports `contextlib`, which imports `inspect` lazily. Without arguments, its `main` fails at once.
    module = "worker.engine.runtime.zygote"
    plain = [sys.executable, "-IS", "-c", f"import sys; sys.path.append({interpreter.ROOT!r}); import {module}"]
    assert " inspect\n" not in list_imports(plain)
    assert " inspect\n" in list_imports(interpreter.command(module))
