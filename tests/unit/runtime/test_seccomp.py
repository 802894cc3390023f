"""The default profile, and the cache of its compiled form."""

import base64
import errno
import platform
import signal
import socket
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest

from tests.support.seccomp import answer
from worker.engine.runtime import capabilities, seccomp
from worker.engine.runtime.bpf import optimize
from worker.engine.runtime.bpf_cache import ANNOTATION, BpfCache

PROGRAM = base64.b64encode(optimize(b"12345678" * 3, platform.machine())).decode()


def allowed(caps: tuple[str, ...]) -> set[str]:
    """Calls that are allowed whatever their arguments."""
    rules = seccomp.build_profile(caps)["syscalls"]
    return {
        name for rule in rules if rule["action"] == "SCMP_ACT_ALLOW" and "args" not in rule for name in rule["names"]
    }


@pytest.mark.parametrize(
    "name",
    [
        "mount",
        "umount2",
        "unshare",
        "setns",
        "pivot_root",
        "keyctl",
        "add_key",
        "request_key",
        "bpf",
        "kexec_load",
        "init_module",
        "reboot",
        "swapon",
        "open_by_handle_at",
        "perf_event_open",
        "userfaultfd",
        "io_uring_setup",
        "clone",
        "clone3",
        "settimeofday",
        "fsopen",
        "move_mount",
        "lsm_set_self_attr",
    ],
)
def test_dangerous_calls_need_more_than_the_default_capabilities(name: str) -> None:
    assert name not in allowed(capabilities.DEFAULT)


@pytest.mark.parametrize(
    "name",
    [
        "read",
        "execve",
        "fork",
        "openat2",
        "futex",
        "ptrace",
        "chroot",
        "fchmodat2",
        "statx",
        "getxattrat",
        "statmount",
        "uretprobe",
    ],
)
def test_everyday_calls_are_allowed(name: str) -> None:
    assert name in allowed(capabilities.DEFAULT)


def test_keyring_calls_are_always_denied() -> None:
    assert not {"keyctl", "add_key", "request_key", "userfaultfd", "io_uring_setup"} & allowed(capabilities.ALL)


@pytest.mark.parametrize(
    ("capability", "call"),
    [
        ("CAP_SYS_ADMIN", "mount"),
        ("CAP_SYS_MODULE", "init_module"),
        ("CAP_SYS_TIME", "clock_settime"),
        ("CAP_BPF", "bpf"),
    ],
)
def test_a_capability_allows_its_system_calls(capability: str, call: str) -> None:
    assert call in allowed((capability,))
    assert call not in allowed(())


def test_clone_makes_no_namespace_and_clone3_is_not_there_without_sys_admin() -> None:
    flags = [1 << bit for bit in (17, 25, 26, 27, 28, 29, 30)]
    assert answer("clone", signal.SIGCHLD) == "allow"
    assert {answer("clone", flag | signal.SIGCHLD) for flag in flags} == {errno.EPERM}
    assert answer("clone3", 0) == errno.ENOSYS
    assert {"clone", "clone3"} <= allowed(("CAP_SYS_ADMIN",))


def test_unknown_calls_give_enosys_and_known_ones_are_denied() -> None:
    """Programs try an older call after ENOSYS, and give up after EPERM."""
    assert answer("a call of next year", 0) == errno.ENOSYS
    assert {answer(call, 0) for call in ("mount", "keyctl", "io_uring_setup", "bpf", "reboot")} == {errno.EPERM}


def test_disabling_address_randomization_is_denied() -> None:
    assert answer("personality", 0x0040000) == errno.EPERM
    assert answer("personality", 0xFFFFFFFF) == "allow"


def test_sockets_have_no_family_of_kernel_crypto_and_of_virtual_machines() -> None:
    assert {answer("socket", family) for family in (socket.AF_ALG, socket.AF_VSOCK)} == {errno.EPERM}
    assert {answer("socket", family) for family in (socket.AF_UNIX, socket.AF_INET, socket.AF_INET6)} == {"allow"}
    assert answer("socket", 1 << 32 | socket.AF_ALG) == errno.EPERM  # the kernel reads 38


def test_sockets_have_no_obsolete_family() -> None:
    obsolete = (socket.AF_AX25, socket.AF_IPX, socket.AF_APPLETALK, socket.AF_NETROM, socket.AF_ROSE)
    assert {answer("socket", family) for family in obsolete} == {errno.EPERM}
    assert {answer("socket", family) for family in (socket.AF_NETLINK, socket.AF_PACKET)} == {"allow"}


def test_32_bit_programs_make_sockets_the_old_way_only_where_apparmor_guards_them() -> None:
    assert answer("socketcall") == errno.EPERM
    assert answer("socketcall", socketcall=True) == "allow"


def spec_with(profile: dict[str, Any]) -> dict[str, Any]:
    return {"linux": {"seccomp": profile}, "annotations": {"own": "1"}}


def test_a_compiled_program_is_found_again_by_the_next_daemon_and_only_for_its_profile(tmp_path: Path) -> None:
    cache = BpfCache(tmp_path / "cache", "crun version 1")
    profile = seccomp.build_profile(capabilities.DEFAULT)
    wanted = spec_with(profile)
    key = cache.apply(wanted)
    assert key
    assert wanted == spec_with(profile)
    compiled = tmp_path / "seccomp.bpf"
    compiled.write_bytes(b"12345678" * 3)
    cache.store_optimized(key, compiled)

    later = BpfCache(tmp_path / "cache", "crun version 1")
    assert later.apply(wanted) == ""
    assert wanted["annotations"] == {"own": "1", ANNOTATION: PROGRAM}
    # A runtime that does not know the annotation must refuse every call, not allow it.
    assert wanted["linux"]["seccomp"] == {"defaultAction": "SCMP_ACT_ERRNO", "syscalls": []}
    assert seccomp.build_profile(capabilities.DEFAULT) == profile
    assert later.apply(spec_with(seccomp.build_profile(()))) not in ("", key)
    assert BpfCache(tmp_path / "cache", "crun version 2").apply(spec_with(profile)) not in ("", key)


def test_several_containers_bring_the_same_program_at_once(tmp_path: Path) -> None:
    cache, compiled = BpfCache(tmp_path / "cache", "crun version 1"), tmp_path / "seccomp.bpf"
    compiled.write_bytes(b"12345678" * 300)
    key = cache.apply(spec_with(seccomp.build_profile(())))
    with ThreadPoolExecutor(8) as pool:
        list(pool.map(lambda _: cache.store_optimized(key, compiled), range(200)))
    assert [path.name for path in (tmp_path / "cache").iterdir()] == [key]


def test_other_runtimes_and_damaged_programs_use_no_cache(tmp_path: Path) -> None:
    wanted = spec_with(seccomp.build_profile(()))
    assert BpfCache(tmp_path, "runc version 1").apply(wanted) == ""
    assert wanted["annotations"] == {"own": "1"}
    cache = BpfCache(tmp_path, "crun version 1")
    key = cache.apply(wanted)
    cache.store_optimized(key, tmp_path / "nothing")
    (tmp_path / "odd").write_bytes(b"123")
    cache.store_optimized(key, tmp_path / "odd")
    assert cache.apply(wanted) == key
    assert cache.apply({"linux": {}}) == ""
