"""Platforms of images, in the images' own words: `linux/amd64`, `linux/arm/v7`. Pure."""

import platform
import re
from collections.abc import Mapping

import msgspec
from msgspec.structs import replace

from api.errors import InvalidArgument
from api.rules.specs.architectures import architecture_of

_ARM = ("v8", "v7", "v6", "v5")
_USUAL = {"arm": "v7", "arm64": "v8"}
_AMD64 = ("v4", "v3", "v2", "", "v1")
_OLDER = {"amd64": [("386", "")], "arm64": [("arm", variant) for variant in (*_ARM, "")]}
"""(architecture, variant) of older machines whose programs run, too."""
_SYSTEM = re.compile(
    "aix|android|darwin|dragonfly|freebsd|hurd|illumos|ios|js|linux|nacl|netbsd|openbsd|plan9|solaris|windows|zos"
)
_MACHINE = re.compile(
    "386|amd64(p32)?|arm(be)?|arm64(be)?|loong64|mips(64)?(p32)?(le)?|ppc(64)?(le)?|riscv(64)?|s390x?|sparc(64)?|wasm"
)
"""Architectures of Go's tool chain: words that may stand alone."""
_NICKNAMES = {
    "x86_64": ("amd64", ""),
    "x86-64": ("amd64", ""),
    "i386": ("386", ""),
    "aarch64": ("arm64", ""),
    "armhf": ("arm", "v7"),
    "armel": ("arm", "v6"),
}
_COMPONENT = re.compile(r"[A-Za-z0-9_-]+")


class Platform(msgspec.Struct, frozen=True):
    """Also the `platform` of an index's entry, which may lack any field."""

    os: str = ""
    architecture: str = ""
    variant: str = ""

    def __str__(self) -> str:
        return "/".join(filter(None, (self.os, *self.machine)))

    @property
    def machine(self) -> tuple[str, str]:
        """Architecture and variant."""
        return self.architecture, self.variant

    @property
    def full(self) -> Platform:
        """With the variant that is meant where none is named."""
        return self if self.variant else replace(self, variant=_USUAL.get(self.architecture, ""))

    @property
    def usual(self) -> Platform:
        """In the words that builds and indexes use: without the variant that every such machine has."""
        if self.machine in (("arm64", "v8"), ("amd64", "v1")):
            return replace(self, variant="")
        return self.full if self.architecture == "arm" else self

    def is_satisfied_by(self, other: Platform) -> bool:
        """Whether an image for `other` satisfies a request for this platform."""
        return (self.os, self.architecture) == (other.os, other.architecture) and (
            not self.variant or other.variant in self.variants
        )

    @property
    def variants(self) -> tuple[str, ...]:
        """The variants that run on this platform, the best first."""
        if self.architecture == "arm" and self.variant in _ARM:
            return (*_ARM[_ARM.index(self.variant) :], "")
        if self.architecture == "arm64" and self.variant in ("v8", ""):
            return ("v8", "")
        if self.architecture == "amd64" and self.variant in _AMD64:
            return _AMD64[_AMD64.index(self.variant) :]
        return (self.variant,)

    def rank(self, other: Platform) -> int | None:
        """The place of `other` among all that this platform can run, in containerd's order: 0 is the best, None is
        what does not run here. `is_satisfied_by` asks for the same architecture, `rank` also finds older ones."""
        if other.os != self.os:
            return None
        if self.architecture == other.architecture and not self.variant and self.architecture != "amd64":
            return 0
        own = [(self.architecture, variant) for variant in self.variants]
        runs = [*own, *_OLDER.get(self.architecture, ())]
        return runs.index(other.machine) if other.machine in runs else None


HOST = Platform("linux", architecture_of(platform.machine()))
"""The default platform of images."""


def choose_best(images: Mapping[str, str], wanted: Platform) -> str | None:
    """Of the images for several platforms the one that a machine of the wanted platform runs best."""
    ranks = [(rank, at) for at, name in enumerate(images) if (rank := wanted.rank(parse_platform(name))) is not None]
    return list(images.values())[min(ranks)[1]] if ranks else None


def choose_for_host(images: Mapping[str, str]) -> str:
    """The image that this machine runs best; the first if it runs none."""
    return choose_best(images, HOST) or next(iter(images.values()))


def parse_platform(text: str) -> Platform:
    """`os[/architecture[/variant]]`, or an architecture alone. Raises InvalidArgument with dockerd's words."""
    parts = text.split("/")
    for part in parts:
        if not _COMPONENT.fullmatch(part):
            raise InvalidArgument(
                f'"{part}" is an invalid component of "{text}": platform specifier component must match '
                f'"^{_COMPONENT.pattern}$": invalid argument'
            )
    if len(parts) > 3:
        raise InvalidArgument(f'"{text}": cannot parse platform specifier: invalid argument')
    system, *machine = map(str.lower, parts)
    system = "darwin" if system == "macos" else system
    if machine:
        return Platform(system, *_normalize_machine(*machine))
    if _SYSTEM.fullmatch(system):
        return Platform(system, HOST.architecture)
    name, variant = _normalize_machine(system)
    if not _MACHINE.fullmatch(name):
        raise InvalidArgument(f'"{text}": unknown operating system or architecture: invalid argument')
    return Platform("linux", name, variant)


def _normalize_machine(name: str, variant: str = "") -> tuple[str, str]:
    """Architecture and variant by the names in images."""
    name, usual = _NICKNAMES.get(name, (name, ""))
    variant = variant or usual
    return name, f"v{variant}" if name in ("arm", "arm64") and variant.isdecimal() else variant


def wanted_platform(text: str) -> Platform | None:
    """The platform of a request; None for "". Raises InvalidArgument, also for systems other than Linux."""
    if not text:
        return None
    platform = parse_platform(text)
    if platform.os != "linux":
        raise InvalidArgument(f"operating system is not supported: {platform.os}; this engine runs linux images")
    return platform


def describe_mismatch(name: str, requested: Platform, own: Platform) -> str:
    """The error for an image of another platform; clients match these words."""
    return (
        f"image with reference {name} was found but does not match the specified platform: wanted {requested}, "
        f"actual: {own}"
    )
