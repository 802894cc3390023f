"""AppArmor on Debian's own kernel (`script/vm`): what the profile `docker-default` refuses, and when it is in force."""

import errno
import socket
import struct
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.integration.shoald import Api, running
from tests.support.guards import tar
from worker.engine.runtime import apparmor

pytestmark = pytest.mark.skipif(not apparmor.is_enabled(), reason="for kernels with AppArmor: script/vm")
LABEL = "cat /proc/self/attr/current"
OPEN = {"CapAdd": ["SYS_ADMIN"], "MaskedPaths": [], "ReadonlyPaths": []}
"""Nothing but the profile keeps this container from mounts and settings of the kernel."""
TRY = """
mkdir -p /m
try() { if "$@" 2>/dev/null; then echo "$1 done"; else echo "$1 refused"; fi; }
mounts() { mount -t tmpfs none /m; }
binds() { mount --bind /etc /m; }
settings() { cat /proc/sys/vm/swappiness >/proc/sys/vm/swappiness; }
kernel() { cat /proc/sys/kernel/panic >/proc/sys/kernel/panic; }
memory() { cat /proc/sys/kernel/shmmni >/proc/sys/kernel/shmmni; }
own() { echo 1 >/proc/self/oom_score_adj; }
for what in mounts binds settings kernel memory own; do try $what; done
"""


@pytest.fixture(scope="module")
def api() -> Iterator[Api]:
    with running() as found:
        yield found


def test_apparmor_denies_mounts_and_kernel_settings(api: Api) -> None:
    guarded = api.output("sh", "-c", TRY, host=OPEN).split("\n")
    assert [line for line in guarded if line] == [
        "mounts refused",
        "binds refused",
        "settings refused",
        "kernel refused",
        "memory done",
        "own done",
    ]
    assert "refused" not in api.output("sh", "-c", TRY, host=OPEN | {"SecurityOpt": ["apparmor=unconfined"]})


def test_which_containers_get_the_apparmor_profile(api: Api) -> None:
    assert "name=apparmor" in api.at("1.44").ok("GET", "/info")["SecurityOptions"]
    for host, label, shown in (
        ({}, "docker-default (enforce)", "docker-default"),
        ({"SecurityOpt": ["no-new-privileges"]}, "docker-default (enforce)", "docker-default"),
        ({"Privileged": True}, "unconfined", "unconfined"),
        ({"SecurityOpt": ["apparmor=unconfined"]}, "unconfined", "unconfined"),
    ):
        container = api.run(f"c{len(label)}-{len(host)}-{shown}", "sleep", "1000", host=host)
        assert api.inspect(container)["AppArmorProfile"] == shown
        assert api.exec(container, "sh", "-c", LABEL)[1].strip() == label
        main = api.inspect(container)["State"]["Pid"]
        assert Path(f"/proc/{api.pid}/root/proc/{main}/attr/current").read_text().strip() == label
        api.ok("POST", f"/containers/{container}/stop", t=0)
        assert api.inspect(container)["State"]["ExitCode"] == 137, "the engine may end the container"
        api.ok("DELETE", f"/containers/{container}", force=1)


def test_steps_of_a_build_have_the_profile(api: Api) -> None:
    file = f"FROM busybox\nRUN {LABEL}\n".encode()
    told = api("POST", "/build", tar(("Dockerfile", file)), q=0).body.decode()
    assert "docker-default (enforce)" in told, told


def test_a_profile_that_is_not_there_is_named(api: Api) -> None:
    made = api.ok(
        "POST",
        "/containers/create",
        {"Image": "busybox", "Cmd": ["true"], "HostConfig": {"SecurityOpt": ["apparmor=nosuch"]}},
    )
    refused = api("POST", f"/containers/{made['Id']}/start")
    assert refused.status == 400
    assert b'the profile \\"nosuch\\" is not loaded on this host' in refused.body


def test_a_profile_that_was_removed_is_loaded_again(api: Api) -> None:
    program = apparmor.parser()
    assert program is not None
    profile = Path(apparmor.__file__).with_name("docker-default.apparmor")
    subprocess.run([program, "--remove", str(profile)], check=True)
    assert api.output("sh", "-c", LABEL).strip() == "docker-default (enforce)"


def old_program(family: int) -> bytes:
    """A 32-bit program that makes a socket by the call `socketcall`, and exits with the error's number."""
    start, head, size = 0x08048000, 84, 28
    call = struct.pack("<BIBIBI", 0xB8, 102, 0xBB, 1, 0xB9, start + head + size) + b"\xcd\x80"
    leave = b"\xf7\xd8\x89\xc3" + struct.pack("<BI", 0xB8, 1) + b"\xcd\x80"
    text = call + leave + struct.pack("<III", family, socket.SOCK_SEQPACKET if family == socket.AF_ALG else 1, 0)
    elf = b"\x7fELF\x01\x01\x01" + bytes(9)
    elf += struct.pack("<HHIIIIIHHHHHH", 2, 3, 1, start + head, 52, 0, 0, 52, 32, 1, 0, 0, 0)
    return elf + struct.pack("<IIIIIIII", 1, 0, start, start, head + len(text), head + len(text), 7, 4096) + text


def test_old_programs_have_sockets_but_not_those_of_the_kernels_crypto(api: Api, tmp_path: Path) -> None:
    for name, family in (("unix", socket.AF_UNIX), ("alg", socket.AF_ALG), ("vsock", socket.AF_VSOCK)):
        (tmp_path / name).write_bytes(old_program(family))
        (tmp_path / name).chmod(0o755)
    binds = {"Binds": [f"{tmp_path}:/old:ro"]}
    assert api.output("sh", "-c", "/old/unix; test $? -gt 200 && echo made", host=binds) == "made\n"
    for name in ("alg", "vsock"):
        assert int(api.output("sh", "-c", f"/old/{name}; echo $?", host=binds)) == errno.EACCES
