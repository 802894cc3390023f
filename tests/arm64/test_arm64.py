"""What depends on the architecture, on an arm64 kernel (`script/vm-arm64`, docs/contributing/testing.md)."""

import io
import json
import platform
import tarfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from lab.wait import until
from tests.integration.shoald import Api, running

ARMHF = Path("/opt/armhf/busybox")
pytestmark = pytest.mark.skipif(platform.machine() != "aarch64" or not ARMHF.exists(), reason="needs script/vm-arm64")
WITH_ARMHF = {"Binds": [f"{ARMHF.parent}:/armhf:ro"]}


@pytest.fixture(scope="module")
def api() -> Iterator[Api]:
    with running() as found:
        yield found.at("1.44")


def test_the_engine_and_its_built_in_image_are_arm64(api: Api) -> None:
    assert api.ok("GET", "/version")["Arch"] == "arm64"
    assert api.ok("GET", "/images/busybox/json")["Architecture"] == "arm64"
    assert api.output("uname", "-m") == "aarch64\n"


def test_32_bit_programs_run_under_the_default_profile(api: Api) -> None:
    script = "/armhf/busybox echo runs; /armhf/busybox unshare -U true; unshare -U true"
    for _ in range(2):  # the second container gets the cached, optimized filter
        runs, *refused = api.output("sh", "-c", script, host=WITH_ARMHF, Tty=True).splitlines()
        assert runs == "runs"
        assert ["Operation not permitted" in line for line in refused] == [True, True]


def test_a_custom_profile_applies_the_rules_for_arm64(api: Api) -> None:
    def refuse(call: str, architecture: str) -> dict[str, object]:
        return {"names": [call], "action": "SCMP_ACT_ERRNO", "includes": {"arches": [architecture]}}

    profile = {
        "defaultAction": "SCMP_ACT_ALLOW",
        "archMap": [
            {"architecture": "SCMP_ARCH_X86_64", "subArchitectures": ["SCMP_ARCH_X86"]},
            {"architecture": "SCMP_ARCH_AARCH64", "subArchitectures": ["SCMP_ARCH_ARM"]},
        ],
        "syscalls": [refuse("mkdirat", "arm64"), refuse("symlinkat", "amd64")],
    }
    script = "mkdir /a 2>/dev/null || echo refused; ln -s x /b && echo allowed; /armhf/busybox echo runs"
    host = WITH_ARMHF | {"SecurityOpt": [f"seccomp={json.dumps(profile)}"]}
    assert api.output("sh", "-c", script, host=host).split() == ["refused", "allowed", "runs"]


def test_copy_exec_and_commit(api: Api) -> None:
    """These make system calls by number."""
    container = api.run("box")
    assert api.exec(container, "sh", "-c", "echo hello >/note") == (0, "")
    archive = api("GET", f"/containers/{container}/archive", path="/note").body
    with tarfile.open(fileobj=io.BytesIO(archive)) as tar:
        assert [(member.name, member.size) for member in tar] == [("note", 6)]
    api.ok("POST", "/commit", container=container, repo="made")
    assert api.ok("GET", "/images/made/json")["Architecture"] == "arm64"
    assert api.output("cat", "/note", Image="made") == "hello\n"


def test_the_self_test_passes(api: Api) -> None:
    # The DNS process starts with the first container, and emulated it needs longer than a resolver waits.
    until(lambda: api.ok("POST", "/debug/self-test") == {"Step": "", "Error": ""}, timeout_s=180, what="a success")
