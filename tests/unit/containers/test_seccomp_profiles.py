"""Custom seccomp profiles, and the default one, on hosts of each architecture."""

import json
from typing import Any

import pytest

from api.errors import InvalidArgument
from worker.engine.containers.config.seccompprofile import oci_seccomp, parse_profile
from worker.engine.runtime import seccomp
from worker.engine.runtime.host import Host

AMD64, ARM64 = Host(kernel=(5, 15)), Host(architecture="arm64", kernel=(5, 15))
ARCH_MAP = [
    {"architecture": "SCMP_ARCH_X86_64", "subArchitectures": ["SCMP_ARCH_X86", "SCMP_ARCH_X32"]},
    {"architecture": "SCMP_ARCH_AARCH64", "subArchitectures": ["SCMP_ARCH_ARM"]},
    {"architecture": "SCMP_ARCH_RISCV64", "subArchitectures": None},
]


def converted(host: Host, **profile: Any) -> Any:
    return oci_seccomp(parse_profile(json.dumps({"defaultAction": "SCMP_ACT_ERRNO"} | profile)), ["CAP_KILL"], host)


@pytest.mark.parametrize(
    ("conditions", "host", "applies"),
    [
        ({"includes": {"caps": ["CAP_KILL"]}}, AMD64, True),
        ({"includes": {"caps": ["CAP_KILL", "CAP_SYS_ADMIN"]}}, AMD64, False),
        ({"excludes": {"caps": ["CAP_KILL", "CAP_SYS_ADMIN"]}}, AMD64, False),
        ({"includes": {"arches": ["arm", "arm64"]}}, ARM64, True),
        ({"includes": {"arches": ["arm", "arm64"]}}, AMD64, False),
        ({"excludes": {"arches": ["amd64"]}}, ARM64, True),
        ({"excludes": {"arches": ["arm64"]}}, ARM64, False),
        ({"includes": {"minKernel": "5.15"}}, AMD64, True),
        ({"includes": {"minKernel": "5.9"}}, AMD64, True),
        ({"includes": {"minKernel": "6.0"}}, AMD64, False),
        ({"excludes": {"minKernel": "5.15"}}, AMD64, False),
        ({"excludes": {"minKernel": "6.0"}}, AMD64, True),
        ({"includes": {}, "excludes": None}, AMD64, True),
    ],
)
def test_conditions_select_seccomp_rules(conditions: dict[str, Any], host: Host, applies: bool) -> None:
    rule = {"names": ["mount"], "action": "SCMP_ACT_ALLOW"}
    assert converted(host, syscalls=[rule | conditions])["syscalls"] == ([rule] if applies else [])


def test_arch_map_gives_the_architectures_of_the_host() -> None:
    assert converted(AMD64, archMap=ARCH_MAP)["architectures"] == ["SCMP_ARCH_X86_64", "SCMP_ARCH_X86", "SCMP_ARCH_X32"]
    assert converted(ARM64, archMap=ARCH_MAP)["architectures"] == ["SCMP_ARCH_AARCH64", "SCMP_ARCH_ARM"]
    assert "architectures" not in converted(ARM64, archMap=ARCH_MAP[:1])


@pytest.mark.parametrize(
    ("profile", "named"),
    [
        ({"archMap": 1}, "archMap"),
        ({"syscalls": [1]}, "syscalls"),
        ({"syscalls": [{"includes": {"minKernel": "x"}}]}, "minKernel"),
    ],
)
def test_a_malformed_profile_is_refused_by_its_field(profile: dict[str, Any], named: str) -> None:
    with pytest.raises(InvalidArgument, match=named):
        converted(AMD64, **profile)


def test_the_default_profile_lets_32_bit_arm_programs_start_on_arm64() -> None:
    profile = seccomp.build_profile((), architecture="arm64")
    assert profile["architectures"] == ["SCMP_ARCH_AARCH64", "SCMP_ARCH_ARM"]
    assert profile["syscalls"][0]["action"] == "SCMP_ACT_ALLOW"
    assert {"set_tls", "cacheflush"} <= set(profile["syscalls"][0]["names"])
