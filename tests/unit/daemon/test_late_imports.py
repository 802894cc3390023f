"""What a daemon does not load, to save memory."""

import subprocess
import sys

import pytest

from daemon.version import ROOT

SINGLE_HOST = ["daemon.process", "daemon.daemon"]
WORKER = [
    "daemon.swarm.membership",
    "daemon.swarm.imagepins",
    "daemon.features.history.recorder",
    "worker.volumes.agent",
]


@pytest.mark.parametrize(
    ("imported", "absent"),
    [
        (SINGLE_HOST, {"grpc", "cryptography", "manager.store", "raft", "worker.engine.buildkit.engine"}),
        (SINGLE_HOST + WORKER, {"manager.manager", "manager.scheduler", "manager.dispatcher", "raft.node"}),
    ],
)
def test_parts_that_a_node_does_not_use_are_not_imported(imported, absent):
    code = f"import sys, {', '.join(imported)}; print(*sys.modules)"
    loaded = subprocess.run([sys.executable, "-c", code], cwd=ROOT, capture_output=True, text=True, check=True).stdout
    assert absent & set(loaded.split()) == set()
