"""Reads the facts for `host.py`, `kernel.py` and `firewall.py`. Changes nothing; blocks for a few seconds at most."""

import gzip
import os
import shutil
import time
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from functools import partial
from pathlib import Path

import msgspec
from cryptography import x509

from api.errors import Internal, ShoalError
from api.rules.network.iptables import read_input
from api.types.wireguard import LINK as WIREGUARD_LINK
from base import openfiles
from base.clock import NS
from base.programs import ProgramError, run_program
from ca.identity import CERTIFICATE
from cli.host.doctor import firewall, kernel
from cli.host.doctor.firewall import BaseChain
from cli.host.doctor.host import Certificate, Cgroups, Disk, HostFacts, Port, Runtime
from cli.host.doctor.kernel import Kernel, has_nftables_loaded
from daemon.config.settings import Config
from worker.engine.networks.firewall import foreignrules, forwardchains, legacy
from worker.engine.networks.kernel.nft import Context
from worker.engine.networks.wireguard import link as wireguard
from worker.engine.reserve import usage
from worker.engine.runtime.host import read_host

PROGRAM_S = 2.0
CGROUPS = Path("/sys/fs/cgroup")
_LISTENING, _UNCONNECTED = "0A", "07"
"""States in /proc/net/tcp and udp."""


class PortWanted(msgspec.Struct, frozen=True):
    number: int
    protocol: str
    needed: bool
    """See `Port`."""


def read(config: Config, ports: Iterable[PortWanted], daemon: int) -> HostFacts:
    """`daemon`: the daemon's process, or 0."""
    open_files, open_files_max = openfiles.read_usage(daemon) if daemon else (0, 0)
    return HostFacts(
        cgroups=_inspect_cgroups(),
        runtime=_inspect_runtime(config.runtime),
        nftables=_probe_nftables(),
        disk=_inspect_disk(config.data_root),
        certificates=list(_read_certificates(config)),
        ports=list(_find_port_holders(ports, daemon)),
        forwarding=usage.read_text("/proc/sys/net/ipv4/ip_forward").strip() == "1",
        connections=usage.read_number("/proc/sys/net/netfilter/nf_conntrack_count"),
        connections_max=usage.read_number("/proc/sys/net/netfilter/nf_conntrack_max"),
        open_files=open_files,
        open_files_max=open_files_max,
        now_ns=time.time_ns(),
    )


# --- kernel and programs ---------------------------------------------------------------------------------------------


def read_kernel() -> Kernel:
    release = os.uname().release
    modules = Path("/lib/modules") / release
    there = {path.name for path in Path("/sys/module").glob("*")}
    there |= {"overlay"} if "\toverlay\n" in usage.read_text("/proc/filesystems") else set()
    built_in = kernel.read_modules(usage.read_text(modules / "modules.builtin"))
    listing = usage.read_text(modules / "modules.dep")
    return Kernel(
        release,
        present=frozenset(there) | built_in,
        loadable=kernel.read_modules(listing) if listing else None,
        options=_read_kernel_options(release),
        seccomp=Path("/proc/sys/kernel/seccomp").exists(),
    )


def _read_kernel_options(release: str) -> Mapping[str, str] | None:
    with suppress(OSError, EOFError):
        return kernel.read_options(gzip.decompress(Path("/proc/config.gz").read_bytes()).decode(errors="replace"))
    text = usage.read_text(f"/boot/config-{release}")
    return kernel.read_options(text) if text else None


def _inspect_cgroups() -> Cgroups:
    host = read_host(CGROUPS)
    if host.cgroup_version == 2:
        return Cgroups(2, frozenset(usage.read_text(CGROUPS / "cgroup.controllers").split()), host.swap_limit)
    mounted = frozenset(path.name for path in CGROUPS.glob("*") if (path / "cgroup.procs").exists())
    return Cgroups(1 if mounted else 0, mounted, host.swap_limit)


def _inspect_runtime(name: str) -> Runtime:
    path = shutil.which(name) or ""
    version = ""
    with suppress(ProgramError):
        version = run_program([path, "--version"], timeout_s=PROGRAM_S).partition("\n")[0].rpartition(" ")[2]
    return Runtime(name, path, version)


# --- disk and certificates -------------------------------------------------------------------------------------------


def _inspect_disk(path: Path) -> Disk:
    there = next(ancestor for ancestor in (path, *path.parents) if ancestor.exists())
    stats = os.statvfs(there)
    return Disk(
        path=str(path),
        filesystem=_filesystem_type_of(there),
        total_bytes=stats.f_blocks * stats.f_frsize,
        free_bytes=stats.f_bavail * stats.f_frsize,
        inodes=stats.f_files,
        free_inodes=stats.f_favail,
    )


def _filesystem_type_of(path: Path) -> str:
    """The kind of the innermost mount with this path."""
    device = os.stat(path).st_dev
    number = f"{os.major(device)}:{os.minor(device)}"
    lines = [line.split() for line in usage.read_text("/proc/self/mountinfo").splitlines()]
    return next((fields[fields.index("-") + 1] for fields in reversed(lines) if fields[2] == number), "")


def _read_certificates(config: Config) -> Iterator[Certificate]:
    own = config.data_root / "swarm" / "certificates" / CERTIFICATE
    for path, swarm in ((own, True), *([(config.tlscert, False)] if config.tls or config.tlsverify else [])):
        with suppress(OSError, ValueError):  # the file is missing, or readable only for root
            certificate = x509.load_pem_x509_certificate(path.read_bytes())
            begins, ends = certificate.not_valid_before_utc.timestamp(), certificate.not_valid_after_utc.timestamp()
            yield Certificate(str(path), int(begins * NS), int(ends * NS), swarm)


# --- ports -----------------------------------------------------------------------------------------------------------


def _find_port_holders(ports: Iterable[PortWanted], daemon: int) -> Iterator[Port]:
    for port in ports:
        inodes = set(_find_socket_inodes(port))
        holder = _find_holder_pid(inodes) if inodes else 0  # VXLAN's own socket is the kernel's, and nobody's
        others = holder not in (0, daemon)
        name = f"{usage.read_text(f'/proc/{holder}/comm').strip()} (process {holder})" if others else ""
        yield Port(port.number, port.protocol, name, port.needed)


def _find_socket_inodes(port: PortWanted) -> Iterator[str]:
    """Inodes of the sockets on the port."""
    state = _LISTENING if port.protocol == "tcp" else _UNCONNECTED
    for family in ("", "6"):
        for line in usage.read_text(f"/proc/net/{port.protocol}{family}").splitlines()[1:]:
            fields = line.split()
            if fields[3] == state and int(fields[1].rpartition(":")[2], 16) == port.number:
                yield fields[9]


def _find_holder_pid(inodes: set[str]) -> int:
    links = {f"socket:[{inode}]" for inode in inodes}
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            if any(os.readlink(descriptor) in links for descriptor in (process / "fd").iterdir()):
                return int(process.name)
    return 0


def lock_holder(data_root: Path) -> int:
    """The process of the daemon on a data root; 0 without a daemon."""
    try:
        lock_stat = os.stat(data_root / "lock")
    except OSError:
        return 0
    foreign_chain = f"{os.major(lock_stat.st_dev):02x}:{os.minor(lock_stat.st_dev):02x}:{lock_stat.st_ino}"
    lines = (line.split() for line in usage.read_text("/proc/locks").splitlines())
    return next((max(int(fields[4]), 0) for fields in lines if fields[1] == "FLOCK" and fields[5] == foreign_chain), 0)


def wireguard_port() -> int:
    """0 while WireGuard is off."""
    with suppress(ShoalError, OSError, ValueError):
        if wireguard.has_address():
            return int(wireguard.run_wg("show", WIREGUARD_LINK, "listen-port"))
    return 0


# --- firewalls -------------------------------------------------------------------------------------------------------


def _probe_nftables() -> str:
    try:
        Context().free()
    except Internal as error:
        return error.message
    return ""


_INPUT = foreignrules.ForeignChain("ip", "filter", "INPUT")


def read_base_chains(kernel: Kernel) -> list[BaseChain]:
    """The foreign chains in the way of containers and other nodes."""
    chains: list[BaseChain] = []
    if has_nftables_loaded(kernel):
        with suppress(Internal):
            chains += _list_base_chains()
    for foreign_chain in filter(legacy.is_present, foreignrules.FOREIGN_CHAINS[:1]):
        with suppress(Internal):
            listing = legacy.list_rules(foreign_chain)
            chains.append(BaseChain(foreign_chain, "forward", legacy.read(listing, foreign_chain.chain)))
            rules, chain = read_input(listing), legacy.read(listing, "INPUT")
            chains.append(BaseChain(_INPUT, "input", chain, rules.ports, names_tunnel=rules.accepts_tunnel))
    return chains


def _ports_named(foreign_chain: foreignrules.ForeignChain, table: str) -> frozenset[int] | frozenset[str] | None:
    """Only iptables itself can read all rules that it has written. None if they cannot be read."""
    program = shutil.which("iptables-nft") if foreign_chain == _INPUT else None
    if program is not None:
        with suppress(ProgramError):
            return read_input(run_program([program, "-w", "-S"], timeout_s=10)).ports
    return firewall.ports_named(table)


def _list_base_chains() -> list[BaseChain]:
    context = Context()
    try:
        ask = partial(context.run, json=True)
        return [
            BaseChain(
                foreign_chain,
                hook,
                foreignrules.read(ask(f"list chain {foreign_chain.address} {foreign_chain.chain}")),
                _ports_named(foreign_chain, ask(f"list table {foreign_chain.address}")) if hook == "input" else None,
                zoned=foreign_chain.table == "firewalld" and firewall.uses_zone(ask("list table inet firewalld")),
                names_tunnel=hook == "input" and firewall.names_tunnel(ask(f"list table {foreign_chain.address}")),
            )
            for foreign_chain, hook in forwardchains.parse_base_chains(ask("list chains"))
        ]
    finally:
        context.free()
