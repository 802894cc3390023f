"""Maps the kernel's names of CPU architectures to those of images."""

from __future__ import annotations

_ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64", "armv6l": "arm", "armv7l": "arm", "i686": "386"}


def architecture_of(machine: str) -> str:
    """`amd64` for `x86_64`; other names stay."""
    return _ARCHITECTURES.get(machine, machine)
