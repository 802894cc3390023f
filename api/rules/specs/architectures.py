"""Maps the kernel's names of CPU architectures to those of images."""

import re

_ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64", "armv6l": "arm", "armv7l": "arm", "i686": "386"}
_32_BIT = re.compile(r"i[3-6]86|arm(v\d.*)?")


def why_unsupported(machine: str, pointer_bits: int) -> str:
    """Why a daemon can't run on this host; empty if it can. `pointer_bits`: of this Python."""
    if _32_BIT.fullmatch(machine):
        reason = f"this host is a 32-bit system ({machine})"
    elif pointer_bits < 64:
        reason = f"this host has 32-bit programs on a 64-bit kernel ({machine})"
    else:
        return ""
    return f"{reason}, which is not supported: install a 64-bit operating system (amd64 or arm64)"


def architecture_of(machine: str) -> str:
    """`amd64` for `x86_64`; other names stay."""
    return _ARCHITECTURES.get(machine, machine)
