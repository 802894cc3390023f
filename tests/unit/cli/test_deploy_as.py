"""The web UI's commands run as a user who may be unable to read Python's own files, as in a clone below /root."""

import subprocess
import sys

from base import interpreter

PROGRAM = """
import sys
from pathlib import Path

sys.path += sys.argv[2:]

from base import interpreter

interpreter.import_eagerly()

import cli.main
from base import privileges, text
from cli.host import deployas
from cli.swarm.common import userfiles

privileges.become = lambda user: sys.meta_path.clear()
cli.main.main = lambda words: print(userfiles.read_text(Path(words[0])), text.decode_text_file("db".encode("utf-16")))
deployas.main("65523", sys.argv[1])
"""


def test_a_command_reads_text_files_without_further_imports(tmp_path):
    (file := tmp_path / "compose.yaml").write_text("services:")
    # With the flags of `interpreter.command`: the module `site` would load a codec.
    command = [sys.executable, "-I", "-S", "-c", PROGRAM, str(file), interpreter.ROOT, *sys.path]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert (done.stderr, done.stdout) == ("", "services: db\n")
