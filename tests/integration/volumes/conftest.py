import os

import pytest

from lab.paths import NEWER_RSYNC
from tests.integration.volumes.copies import node_in


@pytest.fixture
async def node(tmp_path):
    async with node_in(tmp_path) as found:
        yield found


@pytest.fixture(params=["debian-12", "debian-13"])
def rsync(request, monkeypatch):
    """The machine's rsync, or that of Debian 13."""
    if request.param == "debian-13":
        assert (NEWER_RSYNC / "rsync").exists(), "run script/bootstrap --test"
        monkeypatch.setenv("PATH", f"{NEWER_RSYNC}:{os.environ['PATH']}")
    return request.param
