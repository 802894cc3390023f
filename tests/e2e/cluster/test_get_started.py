"""The commands of docs/guides/get-started.md and of README.md, as a reader pastes them into a terminal.

The hosts already run the daemon. tests/hosts/test_nodes.py and tests/integration/daemon/test_readme.py install it.
"""

import contextlib
import os
import re
import shutil
import subprocess
import sys

import pytest

from lab.guide import FIRST_GUIDE, adapt_commands, blocks
from lab.lab import running
from lab.paths import ROOT, VENV_BIN
from tests.e2e.conftest import RUN
from tests.failures import LimitExceeded
from tests.support import alertreceiver
from tests.support.https import OUTSIDE, Pebble
from tests.support.sshlab import laptop_for

HOSTS = ("m1", "m2", "m3")
QUESTION = b"[y/N] "
RECEIVER_PORT = "8025"


class Reader:
    """Has a laptop on which the manual's host names lead to the lab, and answers every question with yes."""

    def __init__(self, lab, directory, roots):
        self.laptop = laptop_for(lab, directory)
        names = [f"{lab.host(name).address} {name}.example.com" for name in HOSTS]
        names += [f"{lab.host('m2').address} shop.example.com", "127.0.0.1 localhost"]
        (directory / "hosts").write_text("\n".join(names) + "\n")
        (directory / "roots.pem").write_text(roots)
        (directory / "bin/shoal").symlink_to(VENV_BIN / "shoal")
        self.laptop.environment["CURL_CA_BUNDLE"] = str(directory / "roots.pem")
        (directory / "cwd").write_text(str(directory))

    def paste(self, commands):
        """Every command must succeed. Returns the output, and remembers the working directory."""
        script = f'mount --bind ~/hosts /etc/hosts\ncd "$(cat ~/cwd)"\n{commands}\npwd >~/cwd\n'
        keyboard, terminal = os.openpty()
        output = b""
        try:
            with subprocess.Popen(
                self.laptop.command(["timeout", "500", "bash", "-ec", script]),
                env=self.laptop.environment,
                stdin=terminal,
                stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT,
                start_new_session=True,  # so that no question goes to the terminal of the tests
            ) as shell:
                while piece := shell.stdout.read1():
                    asked = output.count(QUESTION)
                    output += piece
                    # Not in advance, because shoal exec would read the answers.
                    os.write(keyboard, b"y\n" * (output.count(QUESTION) - asked))
        finally:
            os.close(keyboard)
            os.close(terminal)
        text = output.decode()
        print(commands, text, sep="\n")
        # The guide keeps the default limit of a backup's freeze, which hosts without enough CPU time exceed.
        if shell.returncode != 0 and "the freeze limit of" in text:
            raise LimitExceeded(f"{commands}\n{text}")
        assert shell.returncode == 0, f"{commands}\n{text}"
        return text


@pytest.fixture
def lab():
    with running(f"{RUN}-start", managers=3) as made:
        yield made


@contextlib.contextmanager
def outside_services(lab, directory):
    """Yields the root of the site's certificates, and what stands in for each service that the guide names."""
    for name in ("pebble", "bucket"):
        (directory / name).mkdir()
    pebble = Pebble(lab, directory / "pebble")
    pebble.resolve("shop.example.com", "m2")
    stand_ins = {
        "--acme-directory https://acme-v02.api.letsencrypt.org/directory": " ".join(pebble.settings),
        "s3:s3.example.com/my-bucket": str(directory / "bucket"),
        "https://ntfy.sh/YOUR-SECRET-TOPIC": f"http://{lab.host(OUTSIDE).address}:{RECEIVER_PORT}/",
    }
    receiver = [sys.executable, alertreceiver.__file__, RECEIVER_PORT, str(directory / "alerts")]
    # It ends with its host.
    lab.run(OUTSIDE, "sh", "-c", 'setsid "$@" >/dev/null 2>&1 &', "-", *receiver).check_returncode()
    try:
        yield pebble.start(), stand_ins
    finally:
        pebble.stop()


def follow_the_guide(reader, stand_ins):
    """Returns the output of each block."""
    return [reader.paste(block) for block in adapt_commands(FIRST_GUIDE, stand_ins)]


def follow_the_readme(reader, added):
    """`added`: the output with which the guide has added its hosts. The README adds the same ones."""
    (session,) = blocks("README.md", "console")
    shutil.copytree(ROOT / "examples", reader.laptop.directory / "clone/examples")
    reader.paste("cd ~/clone")
    for step in re.split(r"^\$ ", session, flags=re.MULTILINE)[1:]:
        command, *shown = step.splitlines()
        if command.startswith("shoal node add"):
            assert command in "".join(blocks("docs/guides/get-started.md", "sh")).splitlines()
            output = added
        else:
            output = reader.paste(command)
        for line in shown:
            # The lab's addresses are not those of the README, and an ellipsis stands for omitted lines.
            pattern = re.sub(r"192\\\.0\\\.2\\\.\d+", r"[\\d.]+", re.escape(line.strip()))
            assert line.strip() == "…" or re.search(pattern, output), f"{command} does not print {line!r}"


@pytest.mark.timeout(1200)
def test_the_commands_of_the_get_started_guide_work(lab, tmp_path):
    with outside_services(lab, tmp_path) as (roots, stand_ins):
        reader = Reader(lab, tmp_path / "laptop", roots)
        first, deployed, updated, more, secured, _, _, restored, looked, _ = follow_the_guide(reader, stand_ins)

    assert deployed.endswith("version 1\n")
    (warning,) = re.findall(r"warning: .*", deployed + secured)
    assert "has no backup until shoal site set" in warning
    assert "https://shop.example.com  " in secured
    assert secured.endswith("version 2\n")
    assert re.findall(r"^version \d$", updated, re.MULTILINE) == ["version 2", "version 1"]
    assert restored.rstrip().endswith("first order")
    assert "shop_db" in looked
    assert '"test"' in (tmp_path / "alerts").read_text()
    assert list((tmp_path / "bucket/snapshots").iterdir())
    assert lab.docker("m1", "service", "ls", "-q") == ""
    for name in HOSTS:
        assert "shop_data" not in lab.docker(name, "volume", "ls", "-q").split()

    follow_the_readme(reader, first + more)
    first_container = blocks("README.md", "")[0].splitlines()[-1]
    assert lab.run("m1", "sh", "-c", first_container).stdout == "hi\n"
