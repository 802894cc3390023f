"""The tests of WireGuard, with the kernel's implementation: `script/vm`."""

import subprocess

import pytest

from tests.e2e.networking.test_wireguard import (  # noqa: F401
    lab,
    test_a_worker_behind_nat_is_relayed_and_loses_access_when_it_is_removed,
    test_it_outlives_the_daemon_and_its_rules_are_repaired,
    test_it_stays_off_if_a_node_cannot_use_it,
    test_turning_it_off_fails_no_request,
    test_turning_it_on_fails_no_request_and_hides_the_traffic,
)
from worker.engine.syscalls.modules import need_bridge_filter

pytestmark = pytest.mark.timeout(1200)


@pytest.fixture(scope="module", autouse=True)
def _kernel():
    """A lab's hosts have no modules to load."""
    if subprocess.run(["unshare", "--net", "ip", "link", "add", "wg0", "type", "wireguard"]).returncode:
        pytest.skip("the kernel has no WireGuard")
    need_bridge_filter()
