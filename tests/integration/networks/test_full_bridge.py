"""A Linux bridge has at most 1,023 ports. The kernel's own error for the next one is "Exchange full"."""

import subprocess

import pytest

from tests.integration.shoald import running
from tests.support.doctor import inside

pytestmark = pytest.mark.root


def test_the_error_names_the_limit_and_the_container_starts_once_a_port_is_free() -> None:
    with running() as api:
        api.ok("POST", "/networks/create", {"Name": "full", "Options": {"com.docker.network.bridge.name": "full0"}})
        api.run(host={"NetworkMode": "full"})
        ports = "".join(f"link add port{number} master full0 type veth\n" for number in range(1022))
        subprocess.run([*inside(api), "ip", "-batch", "-"], input=ports, text=True, check=True)
        container = api.create(host={"NetworkMode": "full"})
        refused = api("POST", f"/containers/{container}/start")
        assert "bridge full0 has reached the kernel's limit of 1,023 ports" in refused.message
        subprocess.run([*inside(api), "ip", "link", "del", "port0"], check=True)
        api.ok("POST", f"/containers/{container}/start")
