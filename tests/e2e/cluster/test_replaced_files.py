"""A running daemon whose files an upgrade has replaced still loads the parts that it has not used yet."""

import shutil
import sys

from daemon.codesnapshot import PACKAGES
from daemon.version import ROOT
from lab import swarm
from lab.lab import running
from tests.e2e.conftest import RUN
from tests.support.waiting import until

OTHER_RELEASE = """
if "daemon.process" in __import__("sys").modules:
    raise ImportError("the daemon has imported a module of another release")
"""


def test_a_daemon_joins_a_swarm_and_becomes_a_manager_after_its_files_were_replaced(tmp_path):
    for package in (*PACKAGES, "cli"):
        # The pattern matches the temporary files of other processes that are writing bytecode.
        shutil.copytree(ROOT / package, tmp_path / package, ignore=shutil.ignore_patterns("*.pyc.*"))
    start = f"import sys; sys.path.insert(0, {str(tmp_path)!r}); from daemon.main import main; sys.exit(main())"
    with running(f"{RUN}-files", managers=1, workers=1, registry=False) as lab:
        lab.stop("w1")
        lab.start("w1", program=[sys.executable, "-I", "-c", start, "--log-level=debug"])
        until(lambda: "kept the source" in lab.log("w1").read_text(), what="the snapshot")
        for path in tmp_path.rglob("*.py"):
            replacement = path.with_suffix(".new")
            replacement.write_text(path.read_text() + OTHER_RELEASE)
            replacement.replace(path)

        swarm.form(lab)
        lab.docker("m1", "node", "promote", "w1")
        until(lambda: lab.docker("w1", "info", "-f", "{{.Swarm.ControlAvailable}}").strip() == "true", what="a manager")
        assert "another release" not in lab.log("w1").read_text()
