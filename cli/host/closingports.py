"""Before an upgrade from a release whose published ports bypass the host's firewall: which ports may close?

This file runs as a program on a host that still has the old release, as part of the package's preinst and over SSH. So
it imports only the standard library. It reads the old daemon's DNAT from the kernel, which needs no daemon, and changes
nothing. It prints a line for each port, with a tab before the command that opens the port. It fails if it cannot
tell.
"""

from __future__ import annotations

import ctypes
import json
import re
import subprocess
import sys
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from ipaddress import ip_address
from pathlib import Path
from shlex import join
from typing import Any

SETTINGS = Path("/etc/shoal/daemon.json")
DATA_ROOT = "/var/lib/shoal"
_JSON_OUTPUT = 1 << 4
_NEW_NETWORK_NAMESPACE = 0x40000000
_MODULES = "sch_ingress cls_bpf act_mirred nft_dup_ipv4 nft_dup_ipv6 nft_fwd_netdev"
_BYPASS = f'# or set "ports-bypass-firewall": true in {SETTINGS}'
_PROTOCOLS = {6: "tcp", 17: "udp", 132: "sctp"}
_MESH_SETS = ("ports", "ports_refused", "address_ports", "address_ports_refused")
_LEGACY = {"iptables-legacy": "ip_tables_names", "ip6tables-legacy": "ip6_tables_names"}

Objects = Sequence[Mapping[str, Any]]
"""The JSON of nftables."""


def find_published(objects: Objects) -> list[str]:
    """As `8080/tcp`, without the ports on loopback addresses."""
    ports = set()
    for entry in objects:
        found = entry.get("map") or entry.get("set") or {}
        table, name = found.get("table", ""), found.get("name", "")
        is_mesh = bool(re.fullmatch("shoal_[0-9a-f]{8}_mesh", table)) and name in _MESH_SETS
        if is_mesh or (re.fullmatch("shoal_[0-9a-f]{8}", table) and name.endswith(("_any", "_at"))):
            for element in found.get("elem", ()):
                key = element[0] if "map" in entry else element
                *address, number = key["concat"] if isinstance(key, dict) else [key]
                protocol = address.pop() if is_mesh else name.partition("_")[0]
                if not (address and ip_address(address[0]).is_loopback):
                    ports.add((number, _PROTOCOLS.get(protocol, protocol)))
    return [f"{number}/{protocol}" for number, protocol in sorted(ports)]


def _list_input_chains(objects: Objects) -> list[Mapping[str, Any]]:
    """Those of other programs."""
    return [
        chain
        for chain in (entry["chain"] for entry in objects if "chain" in entry)
        if chain.get("hook") == "input"
        and chain["family"] in ("ip", "ip6", "inet")
        and not chain["table"].startswith("shoal_")
    ]


def find_filtering_chains(objects: Objects) -> list[tuple[str, str, str]]:
    """Other programs' input chains that can refuse a packet, as (family, table, name)."""
    contents: dict[tuple[str, str, str], list[Any]] = {}
    for rule in (entry["rule"] for entry in objects if "rule" in entry):
        contents.setdefault((rule["family"], rule["table"], rule["chain"]), []).append(rule["expr"])

    def refuses(part: Any, family: str, table: str, seen: set[str]) -> bool:
        if isinstance(part, list):
            return any(refuses(item, family, table, seen) for item in part)
        if not isinstance(part, dict):
            return False
        # The verdicts of a named map are not followed.
        if "drop" in part or "reject" in part or part.get("name") == "REJECT" or _is_named_map(part.get("vmap")):
            return True
        if isinstance(target := part.get("target"), str) and target not in seen:
            seen.add(target)
            return refuses(contents.get((family, table, target), []), family, table, seen)
        return refuses(list(part.values()), family, table, seen)

    return [
        (chain["family"], chain["table"], chain["name"])
        for chain in _list_input_chains(objects)
        if chain.get("policy") == "drop" or refuses({"target": chain["name"]}, chain["family"], chain["table"], set())
    ]


def _is_named_map(vmap: Any) -> bool:
    return isinstance(vmap, dict) and isinstance(vmap.get("data"), str)


def is_legacy_filtering(listing: str) -> bool:
    """From the output of `iptables -S`."""
    reached, targets = {"INPUT"}, re.findall(r"^-A (\S+) (?:.* )?-[jg] (\S+)", listing, re.MULTILINE)
    while more := {target for chain, target in targets if chain in reached} - reached:
        reached |= more
    return "-P INPUT DROP" in listing or bool(reached & {"DROP", "REJECT"})


def _list_tables(objects: Objects) -> list[str]:
    return [entry["table"]["name"] for entry in objects if "table" in entry]


def list_closing(objects: Objects, legacy: Mapping[str, str], repair: str = "") -> Iterator[tuple[str, str]]:
    """Each port with its command. `legacy`: the rules of the older iptables, by program. `repair`: see
    `probe_return_path`."""
    if any(re.fullmatch("shoal_.*_firewall", name) for name in _list_tables(objects)):
        return  # the ports obey the firewall already
    chains = find_filtering_chains(objects)
    programs = [program for program, listing in legacy.items() if is_legacy_filtering(listing)]
    if not (chains or programs or repair):
        return
    names = {entry["chain"]["name"] for entry in objects if "chain" in entry}
    has_ufw = "ufw-user-input" in names or any("-N ufw-user-input" in listing for listing in legacy.values())
    for port in find_published(objects):
        number, _, protocol = port.partition("/")
        accept = f"-I INPUT -p {protocol} --dport {number} -j ACCEPT"
        commands = [f"{program} {accept}" for program in programs]
        for family, table, chain in chains:
            if table == "firewalld":
                commands.append(f"firewall-cmd --add-port={port} && firewall-cmd --permanent --add-port={port}")
            elif (table, chain) == ("filter", "INPUT") and family != "inet":
                commands.append(f"{family}tables {accept}")
            else:
                commands.append(
                    join(["nft", "insert", "rule", family, table, chain, protocol, "dport", number, "accept"])
                )
        commands = [f"ufw allow {port}"] if has_ufw else commands
        yield port, " && ".join(dict.fromkeys(filter(None, (*commands, repair))))


def _run_nft(commands: str) -> str | None:
    """The output as JSON, or None after a failure. Hosts need not have the program nft."""
    library = ctypes.CDLL("libnftables.so.1")
    library.nft_ctx_new.restype, library.nft_ctx_get_output_buffer.restype = ctypes.c_void_p, ctypes.c_char_p
    context = ctypes.c_void_p(library.nft_ctx_new(0))
    library.nft_ctx_output_set_flags(context, _JSON_OUTPUT)
    library.nft_ctx_buffer_output(context)
    if library.nft_run_cmd_from_buffer(context, commands.encode()):
        return None
    # Old versions print the flags that they do not know as arbitrary bytes.
    text: str = library.nft_ctx_get_output_buffer(context).decode(errors="replace")
    return text


def _is_chroot() -> bool:
    try:
        return not Path("/").samefile("/proc/1/root")
    except OSError as error:
        return isinstance(error, FileNotFoundError)


def _read_nftables() -> Objects:
    if (text := _run_nft("list ruleset")) is None:
        if _is_chroot():
            return []  # no daemon has published a port there
        sys.exit("failed to list the rules of nftables")
    objects: Objects = json.loads(text, strict=False)["nftables"]
    return objects


def _read_legacy() -> dict[str, str]:
    """Only of existing tables, because listing one creates it."""
    listings = {}
    for program, names in _LEGACY.items():
        with suppress(OSError):
            if "filter" in Path("/proc/net", names).read_text().split():
                listings[program] = "-P INPUT DROP"  # without the program, nothing shows that it filters nothing
                done = subprocess.run([program, "-w", "-S"], capture_output=True, text=True, check=False)
                listings[program] = listings[program] if done.returncode else done.stdout
    return listings


def probe_return_path() -> str:
    """The command that the host needs before it can pass ports through its input chains; empty if it needs none.

    Without that path, the daemon closes all ports behind any input chain, even one that refuses nothing.
    """
    qdiscs = subprocess.run(["tc", "qdisc", "show", "dev", "lo"], capture_output=True, text=True, check=True).stdout
    if "qdisc ingress " in qdiscs:
        return f"tc qdisc del dev lo ingress  {_BYPASS}"
    with ThreadPoolExecutor(1) as thread:  # the probe's namespace ends with its thread
        return "" if thread.submit(_has_modules).result() else f"modprobe -a {_MODULES}  {_BYPASS}"


def _has_modules() -> bool:
    """Moves the calling thread into a new network namespace."""
    if ctypes.CDLL(None).unshare(_NEW_NETWORK_NAMESPACE):
        sys.exit("failed to create a network namespace")
    loopbacks = {"ip": "127.0.0.1"} | ({"ip6": "::1"} if Path("/proc/net/if_inet6").exists() else {})
    copies = "\n".join(
        f'table {family} probe {{ chain copy {{ dup to {address} device "lo"; }}; }}'
        for family, address in loopbacks.items()
    )
    copies += '\ntable netdev probe { chain forward { fwd to "lo"; }; }'
    redirect = (
        "tc qdisc add dev lo clsact && "
        "tc filter add dev lo egress bpf bytecode '1,6 0 0 0' action mirred ingress redirect dev lo"
    )
    done = subprocess.run(["sh", "-c", redirect], capture_output=True, check=False)
    return done.returncode == 0 and _run_nft(copies) is not None


def main() -> None:
    settings: dict[str, Any] = {}
    with suppress(OSError, ValueError, TypeError):
        settings.update(json.loads(SETTINGS.read_text()))
    if settings.get("ports-bypass-firewall") is True:
        return
    objects, legacy = _read_nftables(), _read_legacy()
    repair = probe_return_path() if legacy or _list_input_chains(objects) else ""
    in_swarm = Path(settings.get("data-root") or DATA_ROOT, "swarm", "state.json").exists()
    # After apt remove or a boot without the daemon, the kernel has no ports, but the services return with theirs.
    may_close = repair or find_filtering_chains(objects) or any(map(is_legacy_filtering, legacy.values()))
    if in_swarm and may_close and not any(name.startswith("shoal_") for name in _list_tables(objects)):
        sys.exit("this host has a firewall and is in a swarm, whose ports are not known while shoald does not run")
    for port, command in list_closing(objects, legacy, repair):
        sys.stdout.write(f"{port}\t{command}\n")


if __name__ == "__main__":
    main()
