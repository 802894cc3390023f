"""examples/shop on Debian 13, with systemd and cgroup v2: deployed, backed up, and found again after a power loss.

Unlike a lab host, the virtual machine loses its page cache, so data that nobody has synced is gone."""

import re
import shutil
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from tests.hosts import image
from tests.hosts.shop import DEADLINE_S, HOST, REPOSITORY, Shop, offline_laptop
from tests.hosts.vm import QEMU, VirtualMachine
from tests.site import baseimages
from tests.support.volumes import CREDENTIALS
from tests.support.waiting import until

pytestmark = [
    pytest.mark.root,
    pytest.mark.timeout(5400),
    pytest.mark.skipif(not shutil.which(QEMU), reason="needs QEMU: apt-get install qemu-system-x86"),
]

PICTURE = "a picture of tea"
SELECT_ORDERS = "SELECT id FROM orders"
STOP_RESTIC = b"""
import os, signal, sys, time
for _ in range(120):
    for pid in sorted(int(name) for name in os.listdir("/proc") if name.isdigit())[-20:]:
        try:
            words = open(f"/proc/{pid}/cmdline").read().split(chr(0))
        except OSError:
            continue
        if words[0] == "/usr/bin/restic" and {"backup", "--host=shop_db.1"} <= set(words):
            os.kill(pid, signal.SIGSTOP)
            print(pid)
            sys.exit()
    time.sleep(0.5)
"""
"""Watches the newest processes for a minute. A loop of pgrep would take the emulated CPU from the backup."""
BACKUP_CAPABILITIES = 1 << 1 | 1 << 3 | 1 << 21
"""CAP_DAC_OVERRIDE, CAP_FOWNER and CAP_SYS_ADMIN."""


@pytest.fixture
def vm(package: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[VirtualMachine]:
    machine = VirtualMachine(tmp_path_factory.mktemp("vm"), cpus=1)  # a second one would share the same thread
    machine.install(package)
    try:
        machine.power_on()
        yield machine
    finally:
        machine.power_off()


@pytest.fixture
def shop(vm: VirtualMachine, tmp_path: Path) -> Iterator[Shop]:
    with offline_laptop(tmp_path / "laptop") as laptop:
        yield Shop(vm, laptop)


def test_the_shop_its_orders_and_its_backups_survive_a_power_loss(
    vm: VirtualMachine, shop: Shop, tmp_path: Path
) -> None:
    shop.prepare_swarm()
    shop.deploy()
    wait_for_page(shop, "/", "Coffee")
    shop.run(f"printf '{PICTURE}' >tea.png")
    shop.run(f'curl -fsS -u "admin:$(cat admin_password.txt)" -T tea.png https://{HOST}/uploads/1.png')

    with shop.placing_orders(interval_s=0):
        wait_for_more_orders(shop)
    before_backup = set(shop.acknowledged)
    wait_for_site_backup(vm)
    shop.run("shoal volume backup shop_uploads")
    with shop.placing_orders(interval_s=15):
        back_up_database_and_inspect_restic(vm, shop)
    check_journal(vm)  # the power loss may take its last lines
    with shop.placing_orders(interval_s=0):
        wait_for_more_orders(shop)
        vm.power_off()

    vm.power_on()
    check_site(shop)
    check_backups_without_shoal(vm, tmp_path, before_backup)
    shop.run("shoal volume restore shop_uploads --to restored")
    assert vm.run("cat $(docker volume inspect -f '{{.Mountpoint}}' restored)/1.png") == PICTURE
    check_journal(vm)


def wait_for_page(shop: Shop, path: str, text: str) -> None:
    until(lambda: text in shop.request(path), timeout_s=DEADLINE_S, interval_s=5, what=f"{text!r} at {path}")


def wait_for_more_orders(shop: Shop) -> None:
    wanted = len(shop.acknowledged) + 10
    until(lambda: len(shop.acknowledged) >= wanted, timeout_s=DEADLINE_S, what=f"{wanted} orders")


def wait_for_site_backup(vm: VirtualMachine) -> None:
    """`shoal site set` has made the first one, and the deployment causes the second."""

    def count_backups() -> int:
        return vm.run("journalctl -u shoald").count("site backup finished")

    until(lambda: count_backups() >= 2, timeout_s=DEADLINE_S, interval_s=15, what="the site's backup")


def back_up_database_and_inspect_restic(vm: VirtualMachine, shop: Shop) -> None:
    """A backup also succeeds if restic gets neither its cgroup nor its sandbox, so this looks at the process."""
    with ThreadPoolExecutor(1) as pool:
        backup = pool.submit(shop.run, "shoal volume backup shop_db")
        while not (pid := vm.run("python3 -IS", stdin=STOP_RESTIC)):
            assert not backup.done(), f"the backup has ended before restic was seen: {backup.result()}"
        try:
            check_cgroup(vm, pid)
            check_sandbox(vm, pid)
        finally:
            vm.run(f"kill -CONT {pid}")
        backup.result()


def check_cgroup(vm: VirtualMachine, pid: str) -> None:
    """restic counts against the containers' memory limit, and the kernel kills it first."""
    cgroup = "/shoal.slice/shoal-containers.scope/copies"
    assert vm.run(f"cat /proc/{pid}/cgroup /proc/{pid}/oom_score_adj").split() == [f"0::{cgroup}", "1000"]
    used, limit = vm.run(f"cat /sys/fs/cgroup{cgroup}/memory.current /sys/fs/cgroup/shoal.slice/memory.max").split()
    assert 0 < int(used) < int(limit)


def check_sandbox(vm: VirtualMachine, pid: str) -> None:
    status = dict(re.findall(r"(\w+):\t(.*)", vm.run(f"cat /proc/{pid}/status")))
    assert (status["Seccomp"], status["NoNewPrivs"], int(status["CapEff"], 16)) == ("2", "1", BACKUP_CAPABILITIES)
    assert re.findall(r"(\S+):", vm.run(f"cat /proc/{pid}/net/dev")) == ["lo"]
    mounts = [line.split() for line in vm.run(f"cat /proc/{pid}/mounts").splitlines()]
    writable = {path for _, path, _, options, *_ in mounts if options.startswith("rw")}
    assert writable == {"/dev/null", "/var/lib/shoal/restic", REPOSITORY}
    assert vm.run(f"ls -A /proc/{pid}/root/var/lib/shoal").split() == ["restic", "volumes"]
    assert vm.run(f"ls -A /proc/{pid}/root/var/lib/shoal/volumes") == ".copies"


def check_journal(vm: VirtualMachine) -> None:
    journal = vm.run("journalctl --boot -u shoald")
    assert "Traceback" not in journal, journal


def check_site(shop: Shop) -> None:
    """The site returns without a command, and curl still trusts only the root certificate from before."""
    wait_for_page(shop, "/", "Coffee")
    wait_for_page(shop, "/uploads/1.png", PICTURE)
    # Before the next order, which could get the ID of a lost one.
    rows = shop.run(f"docker exec $(docker ps -q -f name=shop_db) psql -U postgres -Atc '{SELECT_ORDERS}'")
    assert set(shop.acknowledged) <= set(map(int, rows.split()))
    order = until(shop.place_order, timeout_s=DEADLINE_S, what="a new order")
    wait_for_page(shop, f"/orders/{order}", "is confirmed")

    def has_all_replicas() -> bool:
        replicas = shop.run("docker service ls --format '{{.Name}}={{.Replicas}}'").split()
        return {"shop_db=1/1", "shop_uploads=1/1", "shop_web=2/2", "shop_worker=1/1"} <= set(replicas)

    until(has_all_replicas, timeout_s=DEADLINE_S, interval_s=5, what="all replicas")


def check_backups_without_shoal(vm: VirtualMachine, directory: Path, orders: set[int]) -> None:
    """Plain restic and PostgreSQL read a copy of the repository, outside the virtual machine."""
    repository, root = directory / "repository", directory / "postgres"
    repository.mkdir()
    subprocess.run(["tar", "-x", "-C", repository], input=vm.ask(f"tar -c -C {REPOSITORY} .").stdout, check=True)

    def restic(*words: str) -> str:
        command = ["env", CREDENTIALS.strip(), "restic", "--no-cache", "--no-lock", f"--repo={repository}", *words]
        return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout

    restic("check", "--read-data")
    site_files = restic("ls", "--host=site", "latest").splitlines()
    assert "/state" in site_files
    assert any(path.startswith("/blobs/") for path in site_files), "the shop's builds"
    assert restic("dump", "--host=shop_uploads.1", "latest", "/shop_uploads/1.png") == PICTURE

    root.mkdir()
    layer = baseimages.build_for("shop")["postgres:17"] / "layer.tar.gz"
    subprocess.run(["tar", "-xf", layer, "--numeric-owner", "-C", root], check=True)
    restic("restore", "--host=shop_db.1", "latest", f"--target={root}")
    (root / "shop_data/postmaster.pid").unlink()
    postgres = "/usr/lib/postgresql/17/bin/postgres --single -D /shop_data postgres"
    rows = image.chroot(root, "sh", "-c", f"echo '{SELECT_ORDERS}' | setpriv --reuid postgres {postgres}")
    assert orders <= set(map(int, re.findall(r'id = "(\d+)"', rows)))
