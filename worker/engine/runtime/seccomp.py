"""The default seccomp profile, gated as Docker's. Calls about namespaces, mounts, modules or clocks need the matching
capability, and answer EPERM without. `clone` may make no namespace. Pure, but for reading its own data.

Calls that the host's libseccomp does not know answer ENOSYS, as on an older kernel: programs then use an older call,
but take EPERM for the last word. So does `clone3`, whose flags a filter can't see.
"""

import json
from collections.abc import Collection, Mapping
from functools import cache
from pathlib import Path
from typing import Any

ARCHITECTURES: Mapping[str, tuple[str, ...]] = {
    "amd64": ("SCMP_ARCH_X86_64", "SCMP_ARCH_X86", "SCMP_ARCH_X32"),
    "arm64": ("SCMP_ARCH_AARCH64", "SCMP_ARCH_ARM"),
}
"""By the host: its own, then those of 32-bit programs. A call of an architecture that a filter lacks kills."""
_ARM_CALLS = ("arm_fadvise64_64", "arm_sync_file_range", "breakpoint", "cacheflush", "set_tls", "sync_file_range2")
"""Only 32-bit ARM has these. Its C library can't start without `set_tls`."""
EPERM, ENOSYS = 1, 38
_REFUSE = {"action": "SCMP_ACT_ERRNO", "errnoRet": EPERM}
_NAMESPACE_FLAGS = 0x7E020000
"""NEWNS, NEWCGROUP, NEWUTS, NEWIPC, NEWUSER, NEWPID, NEWNET."""
_FAMILY_MAX = 45
_REFUSED_FAMILIES = (3, 4, 5, 6, 11, 12, 19, 20, 23, 25, 34, 37, 38, 40)
"""Address families of sockets, as with Docker: AF_ALG (38), AF_VSOCK (40), the obsolete AX.25, IPX, AppleTalk, NET/ROM
and ROSE (3 to 6, and 11), and those that have left the kernel.

The kernel reads 32 bits of this argument, but filters compare 64. Numbers above `_FAMILY_MAX` are refused, so no other
number stands for a refused family.
"""
_PERSONALITIES = (0x0, 0x0008, 0x20000, 0x20008, 0xFFFFFFFF)
"""Linux, 32-bit Linux, both with UNAME26, and the query."""
_NO_RANDOM_ADDRESSES = 0x0040000
"""What debuggers ask for. They go on after EPERM."""


@cache
def _load_syscall_table() -> tuple[tuple[str, ...], tuple[str, ...], Mapping[str, tuple[str, ...]]]:
    """(calls for everybody, calls for nobody, calls by capability)."""
    content = json.loads(Path(__file__).with_name("seccomp.json").read_text())
    gated = {name: tuple(calls) for name, calls in content["by_capability"].items()}
    return tuple(content["allow"]), tuple(content["refuse"]), gated


def build_profile(
    capabilities: Collection[str], *, socketcall: bool = False, architecture: str = "amd64"
) -> dict[str, Any]:
    """The OCI `linux.seccomp` object for a process with these capabilities (`CAP_...` names).

    `socketcall`: old 32-bit programs may make sockets. A filter can't see the family, so something else must refuse
    AF_ALG.
    """
    return _build_profile(frozenset(capabilities), socketcall, architecture)


@cache
def _build_profile(capabilities: frozenset[str], socketcall: bool, architecture: str) -> dict[str, Any]:
    always, never, gated = _load_syscall_table()
    names = {*always, *(["socketcall"] if socketcall else []), *(_ARM_CALLS if architecture == "arm64" else ())}
    for capability, calls in gated.items():
        if capability in capabilities:
            names.update(calls)
    refused = {*never, *(call for calls in gated.values() for call in calls)} - names - {"clone", "clone3"}
    rules: list[dict[str, Any]] = [
        {"names": sorted(names), "action": "SCMP_ACT_ALLOW"},
        {"names": sorted(refused), **_REFUSE},
    ]
    for family in range(_FAMILY_MAX + 1):
        answer = _REFUSE if family in _REFUSED_FAMILIES else {}
        rules.append(_allow_if_argument("socket", 0, family, "SCMP_CMP_EQ") | answer)
    rules.append(_allow_if_argument("socket", 0, _FAMILY_MAX, "SCMP_CMP_GT") | _REFUSE)
    rules += [_allow_if_argument("personality", 0, value, "SCMP_CMP_EQ") for value in _PERSONALITIES]
    rules.append(_deny_masked_argument("personality", (1 << 32) - 1, _NO_RANDOM_ADDRESSES))
    if "clone" not in names:
        rules.append(_allow_if_argument("clone", 0, _NAMESPACE_FLAGS, "SCMP_CMP_MASKED_EQ", 0))
        flags = (1 << bit for bit in range(32) if _NAMESPACE_FLAGS >> bit & 1)
        rules += [_deny_masked_argument("clone", flag, flag) for flag in flags]
    return {
        "defaultAction": "SCMP_ACT_ERRNO",
        "defaultErrnoRet": ENOSYS,
        "architectures": list(ARCHITECTURES.get(architecture, ())),
        "syscalls": rules,
    }


def _deny_masked_argument(name: str, mask: int, value: int) -> dict[str, Any]:
    """Refuse a call whose first argument has this value under the mask."""
    return _allow_if_argument(name, 0, mask, "SCMP_CMP_MASKED_EQ", value) | _REFUSE


def _allow_if_argument(name: str, index: int, value: int, operator: str, second: int = 0) -> dict[str, Any]:
    argument = {"index": index, "value": value, "valueTwo": second, "op": operator}
    return {"names": [name], "action": "SCMP_ACT_ALLOW", "args": [argument]}
