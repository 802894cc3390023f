"""The tests of WireGuard, with the kernel's implementation: `script/vm`."""

import subprocess

import pytest

from tests.e2e.networking import test_wireguard as shared
from worker.engine.syscalls.modules import need_bridge_filter

pytestmark = pytest.mark.timeout(1200)
lab = shared.lab
globals().update({name: test for name, test in vars(shared).items() if name.startswith("test_")})  # in their order


@pytest.fixture(scope="module", autouse=True)
def _kernel():
    """A lab's hosts have no modules to load."""
    if subprocess.run(["unshare", "--net", "ip", "link", "add", "wg0", "type", "wireguard"]).returncode:
        pytest.skip("the kernel has no WireGuard")
    need_bridge_filter()
