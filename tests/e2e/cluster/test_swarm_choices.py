"""What a user chooses with a swarm, and how its managers keep their secrets, by the docker CLI of today."""

import subprocess
from collections.abc import Iterator

import pytest

from lab.lab import Lab
from lab.paths import VENV_BIN
from tests.e2e.client import ModernDocker
from tests.support.waiting import DEADLINE_S, until

POOL = ("--default-addr-pool", "10.77.0.0/16", "--default-addr-pool-mask-length", "26")


@pytest.fixture
def alone(single: Lab) -> Iterator[ModernDocker]:
    """A host that is in no swarm, and is in none afterwards."""
    client = ModernDocker(single.socket("m1"))
    yield client
    client.run("swarm", "leave", "--force")


def init(lab: Lab, client: ModernDocker, *choices: str) -> str:
    return client.ok("swarm", "init", "--advertise-addr", lab.host("m1").address, *choices)


@pytest.mark.promise(
    "1.28/swarm.init.body.Availability",
    "1.30/swarm.init.body.DataPathAddr",
    "1.39/swarm.init.body.DefaultAddrPool",
    "1.40/swarm.init.body.DataPathPort",
)
def test_a_swarm_has_the_networks_that_its_user_chose(single: Lab, alone: ModernDocker) -> None:
    for wrong, told in (
        (("--default-addr-pool", "10.77.0.0/28", *POOL[2:]), "Subnet size is too small for pool"),
        (("--data-path-port", "80"), "1024"),
        (("--data-path-addr", "nowhere0"), "nowhere0"),
    ):
        address = single.host("m1").address
        assert told in alone.bad("swarm", "init", "--advertise-addr", address, *wrong).err
    init(single, alone, *POOL, "--availability", "drain", "--data-path-port", "5789", "--data-path-addr", "eth0")
    assert alone.ok("node", "inspect", "self", "-f", "{{.Spec.Availability}}") == "drain"
    shown = alone.ok(
        "info", "-f", "{{with .Swarm.Cluster}}{{.DefaultAddrPool}} {{.SubnetSize}} {{.DataPathPort}}{{end}}"
    )
    assert shown == "[10.77.0.0/16] 26 5789"
    alone.ok("network", "create", "-d", "overlay", "--attachable", "wide")
    assert alone.ok("network", "inspect", "wide", "-f", "{{(index .IPAM.Config 0).Subnet}}").startswith("10.77.")
    alone.ok("run", "--rm", "--network", "wide", "busybox", "true")
    alone.ok("network", "rm", "wide")


@pytest.mark.promise(
    "1.25/misc.info.response.Swarm.LocalNodeState.locked",
    "1.25/swarm.unlockkey.get",
    "1.25/swarm.unlock.post",
    "1.25/swarm.update.query.rotateManagerUnlockKey",
)
def test_a_manager_with_autolock_waits_for_its_key(single: Lab, alone: ModernDocker) -> None:
    assert "SWMKEY-1-" in init(single, alone, "--autolock")
    first = alone.ok("swarm", "unlock-key", "-q")
    assert first in alone.ok("swarm", "unlock-key")
    alone.ok("swarm", "unlock-key", "--rotate", "-q")
    key = alone.ok("swarm", "unlock-key", "-q")
    assert key != first
    assert "not locked" in alone.run("swarm", "unlock", stdin=key).err

    single.stop("m1")
    single.start("m1")
    assert alone.ok("info", "-f", "{{.Swarm.LocalNodeState}}") == "locked"
    assert "needs to be unlocked" in alone.bad("node", "ls").err
    assert "docker swarm unlock" in alone.bad("swarm", "init", "--force-new-cluster").err
    assert "Please unlock it first" in alone.bad("swarm", "leave").err
    assert "invalid key provided" in alone.run("swarm", "unlock", stdin=first).err
    assert alone.run("swarm", "unlock", stdin=key).code == 0
    until(lambda: alone.run("node", "ls").code == 0, what="the manager to be back")

    alone.ok("swarm", "update", "--autolock=false")
    single.kill("m1")
    single.start("m1")
    until(lambda: alone.run("node", "ls").code == 0, what="the manager to be back without a key")
    assert "no unlock key is set" in alone.bad("swarm", "unlock-key", "-q").err


def test_a_backup_of_a_swarm_with_autolock_stays_locked(single: Lab, alone: ModernDocker) -> None:
    init(single, alone, "--autolock")
    alone.ok("service", "create", "-d", "--name", "kept", "--replicas", "0", "busybox", "true")
    key = alone.ok("swarm", "unlock-key", "-q")
    files = "echo a long enough passphrase >/var/lib/pass; echo $0 >/var/lib/unlock; rm -f /var/lib/saved"
    single.run("m1", "sh", "-c", files, key)

    def shoald(*words: str) -> subprocess.CompletedProcess[str]:
        return single.run("m1", str(VENV_BIN / "shoal"), *words, "--key-file", "/var/lib/pass", "/var/lib/saved")

    made = shoald("backup")
    assert "verified" in made.stdout, made.stderr
    assert "--unlock-key-file" in shoald("backup", "--offline").stderr
    alone.ok("swarm", "leave", "--force")
    single.stop("m1")
    assert "--unlock-key-file" in shoald("restore").stderr
    assert "does not open" in shoald("restore", "--unlock-key-file", "/var/lib/pass").stderr
    assert "shoal.sock swarm unlock" in shoald("restore", "--unlock-key-file", "/var/lib/unlock").stdout
    single.start("m1")
    assert alone.ok("info", "-f", "{{.Swarm.LocalNodeState}}") == "locked"
    assert alone.run("swarm", "unlock", stdin=key).code == 0
    until(lambda: alone.run("service", "inspect", "kept").code == 0, what="the manager to be back")


@pytest.mark.promise(
    "1.30/swarm.update.body.CAConfig.ForceRotate",
    "1.30/swarm.inspect.response.TLSInfo",
    "1.30/swarm.inspect.response.RootRotationInProgress",
    "1.30/nodes.inspect.response.Description.TLSInfo",
)
def test_the_docker_cli_rotates_the_root_ca(single: Lab, alone: ModernDocker) -> None:
    init(single, alone)
    before = alone.ok("swarm", "ca")
    assert before.startswith("-----BEGIN CERTIFICATE-----")
    shown = alone.ok("swarm", "ca", "--rotate", timeout_s=DEADLINE_S)
    assert "rotated CA certificates" in shown
    after = alone.ok("swarm", "ca")
    assert after != before
    assert after in shown
    assert alone.ok("node", "inspect", "self", "-f", "{{.Description.TLSInfo.TrustRoot}}").strip() == after.strip()
