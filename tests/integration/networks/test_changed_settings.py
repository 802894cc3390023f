"""What the next start makes of changed settings, and of records from before a reboot."""

import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from msgspec.structs import replace

from api.errors import NotFound
from tests.integration.networking import alone, ask_from, controller, echo, request, sole_address
from worker.engine.database.records import Put, Records
from worker.engine.networks import model
from worker.engine.networks.config import NetworkConfig
from worker.engine.networks.controller import NetworkController
from worker.engine.networks.kernel.hostaddresses import addresses_of
from worker.engine.syscalls import netns

pytestmark = pytest.mark.root
CHANGED = NetworkConfig(icc=False, bip="10.55.0.1/24", mtu=1400)


@pytest.fixture(autouse=True)
def _namespaces(tmp_path: Path) -> Iterator[None]:
    yield
    for path in tmp_path.glob("run/netns/*"):
        netns.remove(path)


def subnet(networks: NetworkController) -> str:
    return (networks.inspect("bridge").ipam.config or [])[0].subnet


def test_icc_changes_under_running_containers_and_the_rest_is_named(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    async def body() -> None:
        requests = [request(tmp_path, name) for name in ("web", "client")]
        running = [request.container_id for request in requests]
        async with controller(tmp_path) as networks:
            web, client = [await networks.attach(request) for request in requests]
            before = subnet(networks)
        with echo(web, 80):
            async with controller(tmp_path, config=CHANGED) as networks:
                await networks.reconcile(running)
                with pytest.raises(TimeoutError):
                    await ask_from(client, sole_address(web), 80, timeout=0.5)
                assert subnet(networks) == before
                assert networks.pending_settings() == ["mtu", "bip"]
                assert "settings=mtu,bip" in caplog.text
            async with controller(tmp_path) as networks:
                await networks.reconcile(running)
                assert (await ask_from(client, sole_address(web), 80)).endswith("hello")
                assert networks.pending_settings() == []

    alone(body)


@pytest.mark.parametrize("config", [CHANGED, NetworkConfig(bridge="none")], ids=["changed", "none"])
def test_the_containers_from_before_a_power_loss_do_not_hold_settings_back(
    tmp_path: Path, config: NetworkConfig
) -> None:
    async def body() -> None:
        async with controller(tmp_path) as networks:
            await networks.attach(request(tmp_path, "web"))
        async with controller(tmp_path, config=config) as networks:
            await networks.reconcile([])
            if config is CHANGED:
                assert sole_address(await networks.attach(request(tmp_path, "web"))).startswith("10.55.0.")
            else:
                with pytest.raises(NotFound):
                    networks.inspect("bridge")
            assert networks.pending_settings() == []

    alone(body)


@pytest.mark.parametrize("left", ["172.17.0.1/16", "192.168.177.1/26"])
def test_a_bridge_that_dockerd_left_gets_the_configured_subnet(tmp_path: Path, left: str) -> None:
    async def body() -> None:
        config = NetworkConfig(bridge="docker0", fixed_cidr="192.168.177.0/24", owns_bridge=True)
        subprocess.run(["sh", "-ec", f"ip link add docker0 type bridge; ip addr add {left} dev docker0"], check=True)
        for _ in range(2):
            async with controller(tmp_path, config=config) as networks:
                await networks.reconcile([])
                assert subnet(networks) == "192.168.177.0/24"
                assert [str(address) for address in addresses_of("docker0") if address.version == 4] == [
                    "192.168.177.1/24"
                ]

    alone(body)


def test_a_stored_inode_does_not_make_another_programs_namespace_the_ingress_sandbox(tmp_path: Path) -> None:
    """The kernel gives the inode of a namespace that has ended to the next one."""
    other = subprocess.Popen(["unshare", "--net", "sh", "-c", "echo; exec sleep 60"], stdout=subprocess.PIPE)

    async def body() -> None:
        assert other.stdout is not None
        other.stdout.readline()
        inode = netns.inode_of(Path(f"/proc/{other.pid}/ns/net"))
        async with controller(tmp_path) as networks:
            await networks.attach(replace(request(tmp_path, "ingress"), container_id=model.INGRESS_SANDBOX))
        records = Records(tmp_path / "engine.db")
        await records.open()
        (record,) = (await records.all(model.SANDBOXES, model.SandboxRecord)).values()
        await records.write(Put(model.SANDBOXES, record.id, replace(record, netns_inode=inode)))
        await records.close()
        subprocess.run(["ip", "link", "del", record.endpoints[0].link], check=True)
        netns.remove(Path(record.netns))
        async with controller(tmp_path) as networks:
            await networks._restoring.reconcile(set())
            assert not netns.is_namespace(Path(record.netns))

    with other:
        try:
            alone(body)
        finally:
            other.kill()
