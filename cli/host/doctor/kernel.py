"""Judges whether a kernel is fit for containers. Pure."""

from collections.abc import Iterator, Mapping

import msgspec

from cli.host.doctor.findings import Finding, fault, ok, warning


class Kernel(msgspec.Struct, frozen=True):
    """A host's facts about its kernel."""

    release: str
    present: frozenset[str]
    """Loaded and built-in modules."""
    loadable: frozenset[str] | None
    """Modules on disk; None: the disk has none for this kernel."""
    options: Mapping[str, str] | None
    """The kernel's build options (`OVERLAY_FS`: `y` or `m`); None: unknown."""
    seccomp: bool


class Feature(msgspec.Struct, frozen=True):
    what: str
    module: str
    option: str
    swarm: bool = False
    """Only swarms need the module."""


FEATURES = (
    Feature("overlayfs (for container file systems)", "overlay", "OVERLAY_FS"),
    Feature("bridges", "bridge", "BRIDGE"),
    Feature("veth (for container networking)", "veth", "VETH"),
    Feature("nftables", "nf_tables", "NF_TABLES"),
    Feature("nftables NAT", "nft_nat", "NFT_NAT"),
    Feature("nftables masquerading", "nft_masq", "NFT_MASQ"),
    Feature("VXLAN (for overlay networks)", "vxlan", "VXLAN", swarm=True),
    Feature("nftables numgen (for load balancing)", "nft_numgen", "NFT_NUMGEN", swarm=True),
)
ENCRYPTION = (
    Feature("ESP (for encrypted networks)", "esp4", "INET_ESP", swarm=True),
    Feature("XFRM (for encrypted networks)", "xfrm_user", "XFRM_USER", swarm=True),
)


def has(kernel: Kernel, feature: Feature) -> bool | None:
    """None: unknown."""
    if feature.module in kernel.present:
        return True
    if kernel.options is not None and kernel.options.get(feature.option) != "m":
        return kernel.options.get(feature.option) == "y"
    if kernel.loadable is not None:
        return feature.module in kernel.loadable
    return False if kernel.options is not None else None


def has_nftables_loaded(kernel: Kernel) -> bool:
    """Whether nftables are loaded. Otherwise there are no rules, and a question for rules would load the module."""
    return "nf_tables" in kernel.present or (kernel.options or {}).get("NF_TABLES") == "y"


def diagnose(kernel: Kernel, *, in_swarm: bool, encrypted: bool) -> Iterator[Finding]:
    """`encrypted`: the swarm has encrypted networks."""
    features = FEATURES + (ENCRYPTION if encrypted else ())
    states = {feature: has(kernel, feature) for feature in features}
    for feature, state in states.items():
        if state is False:
            level = warning if feature.swarm and not in_swarm else fault
            yield level("kernel", f"{kernel.release} lacks {feature.what}", _feature_hint(kernel, feature))
    if not kernel.seccomp:
        yield fault(
            "kernel",
            f"{kernel.release} lacks seccomp filters",
            "use a kernel with CONFIG_SECCOMP_FILTER, or start shoald with --seccomp-profile unconfined",
        )
    if all(states.values()) and kernel.seccomp:
        yield ok("kernel", f"{kernel.release} supports containers{' and swarms' if in_swarm else ''}")
    elif None in states.values():
        unknown = ", ".join(feature.module for feature, state in states.items() if state is None)
        yield ok("kernel", f"cannot determine whether {kernel.release} has {unknown}")


def _feature_hint(kernel: Kernel, feature: Feature) -> str:
    if kernel.options is not None and kernel.options.get(feature.option) == "m":
        if kernel.loadable is None:
            return "its modules are missing: reboot if the kernel was upgraded, or install them"
        return f"install the package with the kernel module {feature.module}"
    if kernel.options is None:
        return f"install the package with the kernel module {feature.module}"
    return f"use a kernel built with CONFIG_{feature.option}"


def read_options(text: str) -> dict[str, str]:
    """A kernel's configuration, from /proc/config.gz or /boot; options without their `CONFIG_`."""
    lines = (line.removeprefix("CONFIG_").partition("=") for line in text.splitlines() if line.startswith("CONFIG_"))
    return {name: value for name, _, value in lines}


def read_modules(*listings: str) -> frozenset[str]:
    """Names from `modules.dep` and `modules.builtin`."""
    paths = (line.partition(":")[0] for listing in listings for line in listing.splitlines())
    return frozenset(path.rpartition("/")[2].partition(".")[0].replace("-", "_") for path in paths if path)
