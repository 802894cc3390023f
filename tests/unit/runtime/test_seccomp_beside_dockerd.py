"""The default filter beside dockerd's: each difference has a reason here, and there are no others."""

import errno
import re
from collections.abc import Mapping
from pathlib import Path

import pytest

from tests.support.seccomp import answer
from worker.engine.runtime import capabilities

FAMILIES = {0, 1, 2, *range(7, 11), *range(13, 19), 21, 22, 24, *range(26, 34), 35, 36, 39, *range(41, 46)}
"""Address families of sockets that the newest dockerd allows."""
PERSONALITIES = {0x0, 0x8, 0x20000, 0x20008, 0xFFFFFFFF}
NAMESPACES = 0x7E020000
"""Flags that `clone` may not have without CAP_SYS_ADMIN."""

OLD_FORMS = "an old form, for 32-bit programs, of a call that both allow"
NOWHERE = "no x86 kernel has this call"
DIFFERENT: Mapping[str, str] = {
    **dict.fromkeys(["oldfstat", "oldlstat", "oldolduname", "oldstat", "olduname", "readdir"], OLD_FORMS),
    **dict.fromkeys(["nice", "sgetmask", "sigaction", "signal", "sigpending", "sigsuspend", "ssetmask"], OLD_FORMS),
    **dict.fromkeys(["epoll_ctl_old", "epoll_wait_old", "recv", "riscv_hwprobe", "send"], NOWHERE),
    "socketcall": "hides the family of a socket: allowed only where AppArmor refuses AF_ALG",
}


def dockerds() -> dict[str, set[str]]:
    """Calls by the capability that allows them, and `everybody`."""
    found: dict[str, set[str]] = {}
    text = re.sub(r"^#.*\n", "", Path(__file__).with_name("dockerd_calls.txt").read_text(), flags=re.MULTILINE)
    for word in text.split():
        if word.endswith(":"):
            calls = found.setdefault(word[:-1], set())
        else:
            calls.add(word)
    return found


@pytest.mark.parametrize("capability", ["", *capabilities.ALL])
def test_allowed_calls_match_dockerd_except_for_documented_ones(capability: str) -> None:
    groups = dockerds()
    everything = set().union(*groups.values(), DIFFERENT)
    allowed = groups["everybody"] | groups.get(capability, set())
    by_arguments = {"clone", "socket", "personality"}
    ours = {call for call in everything - by_arguments if answer(call, caps=(capability,)) == "allow"}
    assert ours ^ (allowed - by_arguments) == set(DIFFERENT)


def test_unlisted_calls_are_denied_with_every_capability() -> None:
    everything = set().union(*dockerds().values(), DIFFERENT)
    rules = capabilities.ALL
    others = {"kexec_load", "kexec_file_load", "keyctl", "io_uring_setup", "userfaultfd", "swapon", "pivot_root"}
    assert not others & everything
    assert {answer(call, caps=rules) for call in others} == {errno.EPERM}


def test_the_same_arguments_are_allowed() -> None:
    assert {family for family in range(100) if answer("socket", family) == "allow"} == FAMILIES
    assert {answer("socket", family) for family in range(100) if family not in FAMILIES} == {errno.EPERM}
    assert {answer("personality", personality) for personality in PERSONALITIES} == {"allow"}
    flags = [1 << bit for bit in range(32)]
    assert {flag for flag in flags if answer("clone", flag) != "allow"} == {flag for flag in flags if flag & NAMESPACES}


def test_the_answer_to_unknown_calls_differs() -> None:
    """Here they are not there, as on an older kernel, so that programs try an older call. dockerd's profile refuses
    them; runc alone answers as we do, for calls newer than all of the profile."""
    assert answer("a call of next year") == errno.ENOSYS
    assert answer("clone3") == errno.ENOSYS
