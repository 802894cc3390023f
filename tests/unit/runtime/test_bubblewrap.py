"""What a program needs in the sandbox in order to start."""

import shutil
import subprocess
import sys

import pytest

from worker.engine.runtime import bubblewrap

pytestmark = [pytest.mark.root, pytest.mark.skipif(shutil.which("bwrap") is None, reason="needs bubblewrap")]

RUN = """
import asyncio, subprocess, sys
from worker.engine.runtime import bubblewrap

async def run():
    async with bubblewrap.sandbox_command(sys.argv[1], [], bubblewrap.Sandbox()) as command:
        subprocess.run(command.argv, pass_fds=command.descriptors, check=True)

asyncio.run(run())
"""


def test_a_program_directly_below_a_top_level_directory_runs():
    """Such as /opt/restic, to which a link in /usr/local/bin leads. Its prefix would be the host's root."""
    script = 'mount -t tmpfs tmpfs /media && cp /bin/true /media/program && exec "$@" /media/program'
    command = ["unshare", "--mount", "sh", "-c", script, "sh", sys.executable, "-c", RUN]
    result = subprocess.run(command, capture_output=True, text=True, check=False)
    assert result.returncode == 0, result.stderr


def write_script(path, text):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(f"#!/bin/sh\n{text}\n")
    path.chmod(0o755)
    return str(path)


@pytest.mark.parametrize("directory", ["bin", "downloads"])
def test_a_program_in_a_home_directory_gets_only_the_installed_files(tmp_path, directory):
    for name in (".ssh/key", "share/keyring", "libexec/helper", "notes"):
        write_script(tmp_path / name, "")
    program = write_script(tmp_path / directory / "program", f"cd {tmp_path}; find . -type f")
    result = subprocess.run([sys.executable, "-c", RUN, program], capture_output=True, text=True, check=True)
    assert sorted(result.stdout.split()) == [f"./{directory}/program", "./libexec/helper"]


async def test_a_linked_certificate_is_in_the_sandbox_without_the_key_beside_it(tmp_path, monkeypatch):
    for name in ("authority/root.crt", "authority/root.key"):
        write_script(tmp_path / name, "")
    (tmp_path / "certs").mkdir()
    (tmp_path / "certs/own.pem").symlink_to("../authority/root.crt")
    (tmp_path / "certs/directory").symlink_to("../authority")
    monkeypatch.setattr(bubblewrap, "_CERTIFICATES", tmp_path / "certs")
    program = write_script(tmp_path / "bin/program", f"ls {tmp_path}/authority")
    async with bubblewrap.sandbox_command(program, [], bubblewrap.Sandbox(has_network=True)) as command:
        listing = subprocess.check_output(command.argv, pass_fds=command.descriptors, text=True)
    assert listing == "root.crt\n"
