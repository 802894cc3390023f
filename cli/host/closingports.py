"""Before an upgrade: what may close published ports?

ports   from a release before 0.10.0, whose ports bypass the host's firewall: each port or range of ports
rules   from a release before 0.11.0: each rule in `DOCKER-USER` that has no effect yet

Without an argument, it lists both. Each line has a tab before the command that keeps the ports open. It fails if it
cannot tell.

This file runs as a program on a host that still has the old release, as part of the package's preinst and over SSH. So
it runs on Python 3.11, and imports only the standard library. It reads the old daemon's DNAT from the kernel, which
needs no daemon, and changes nothing.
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
_HANDLES, _JSON_OUTPUT = 1 << 3, 1 << 4
_USER_CHAIN = "DOCKER-USER"
_IPSET = {"xt": {"type": "match", "name": "set"}}
"""Usually a ban. But its options are not listed, so it may also refuse everyone who is not in the set."""
_LEGACY_BAN = re.compile(r"(?<!!) (?:-s |--match-set \S+ src\b)")
_NEW_NETWORK_NAMESPACE = 0x40000000
_MODULES = "sch_ingress cls_bpf act_mirred nft_dup_ipv4 nft_dup_ipv6 nft_fwd_netdev"
_BYPASS = f'# or set "ports-bypass-firewall": true in {SETTINGS}'
_PROTOCOLS = {6: "tcp", 17: "udp", 132: "sctp"}
_MESH_SETS = ("ports", "ports_refused", "address_ports", "address_ports_refused")
_LEGACY = {"iptables-legacy": "ip_tables_names", "ip6tables-legacy": "ip6_tables_names"}

Objects = Sequence[Mapping[str, Any]]
"""The JSON of nftables."""
Place = tuple[str, str, str]
"""A chain's family, table and name."""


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


def _group_rules(objects: Objects) -> dict[Place, list[Any]]:
    """The statements of each chain's rules."""
    contents: dict[Place, list[Any]] = {}
    for rule in (entry["rule"] for entry in objects if "rule" in entry):
        contents.setdefault((rule["family"], rule["table"], rule["chain"]), []).append(rule["expr"])
    return contents


def find_filtering_chains(objects: Objects) -> dict[Place, int]:
    """Other programs' input chains that can refuse a stranger, each with the number of rules that must stay before an
    `accept`: the bans of a program such as fail2ban. Only those that refuse by default, if there are any."""
    contents = _group_rules(objects)

    def refuses(part: Any, place: Place) -> bool:
        if isinstance(part, list):
            return not any(map(_lists_sources, part)) and any(refuses(item, place) for item in part)
        if not isinstance(part, dict):
            return False
        # The verdicts of a named map are not followed.
        if "drop" in part or "reject" in part or part.get("name") == "REJECT" or _is_named_map(part.get("vmap")):
            return True
        if isinstance(target := part.get("target"), str):
            return refuses(contents.get((place[0], place[1], target), []), place)
        return refuses(list(part.values()), place)

    def count_bans(place: Place) -> int:
        count = 0
        for number, rule in enumerate(contents.get(place, []), 1):
            if _IPSET not in rule and refuses(rule, place):
                break
            if any("jump" in part or part == _IPSET or _lists_sources(part) for part in rule):
                count = number
        return count

    def refuses_by_default(place: Place) -> bool:
        rules = ([part for part in rule if not {"counter", "log"} & part.keys()] for rule in contents.get(place, []))
        return policies[place] == "drop" or any(len(rule) == 1 and refuses(rule, place) for rule in rules)

    policies = {
        (chain["family"], chain["table"], chain["name"]): chain.get("policy") for chain in _list_input_chains(objects)
    }
    filtering = [place for place in policies if policies[place] == "drop" or refuses(contents.get(place, []), place)]
    return {place: count_bans(place) for place in list(filter(refuses_by_default, filtering)) or filtering}


def _lists_sources(statement: Any) -> bool:
    match statement:
        case {"match": {"op": "==" | "in", "left": {"payload": {"field": "saddr"}}}}:
            return True
    return False


def _is_named_map(vmap: Any) -> bool:
    return isinstance(vmap, dict) and isinstance(vmap.get("data"), str)


def _find_legacy_refusals(listing: str) -> set[str]:
    """The targets and chains that can refuse a stranger, from the output of `iptables -S`."""
    rules = (line for line in listing.splitlines() if not _LEGACY_BAN.search(line))
    targets = re.findall(r"^-A (\S+) (?:.* )?-[jg] (\S+)", "\n".join(rules), re.MULTILINE)
    refusing = {"DROP", "REJECT"}
    while more := {chain for chain, target in targets if target in refusing} - refusing:
        refusing |= more
    return refusing


def is_legacy_filtering(listing: str) -> bool:
    return "-P INPUT DROP" in listing or "INPUT" in _find_legacy_refusals(listing)


def _count_legacy_bans(listing: str) -> int:
    """As `find_filtering_chains`."""
    refusing, count = _find_legacy_refusals(listing), 0
    for number, rule in enumerate(re.findall(r"^-A INPUT .*", listing, re.MULTILINE), 1):
        target = "".join(re.findall(r" -[jg] (\S+)", rule)[-1:])
        if not _LEGACY_BAN.search(rule) and target in refusing:
            break
        if target in refusing or f"-N {target}" in listing.splitlines():
            count = number
    return count


def _join_consecutive(ports: Sequence[str]) -> list[str]:
    """As `8080-8090/tcp`. `ports`: sorted by number."""
    ranges: dict[tuple[str, int], int] = {}  # the first port, by protocol and last port
    for number, _, protocol in (port.partition("/") for port in ports):
        ranges[protocol, int(number)] = ranges.pop((protocol, int(number) - 1), int(number))
    return [
        f"{first}/{protocol}" if first == last else f"{first}-{last}/{protocol}"
        for (protocol, last), first in ranges.items()
    ]


def _list_tables(objects: Objects) -> list[str]:
    return [entry["table"]["name"] for entry in objects if "table" in entry]


def list_closing(objects: Objects, legacy: Mapping[str, str], repair: str = "") -> Iterator[tuple[str, str]]:
    """Each port or range with its command. `legacy`: the rules of the older iptables, by program. `repair`: see
    `probe_return_path`."""
    if any(re.fullmatch("shoal_.*_firewall", name) for name in _list_tables(objects)):
        return  # the ports obey the firewall already
    chains = find_filtering_chains(objects)
    programs = [program for program, listing in legacy.items() if is_legacy_filtering(listing)]
    if not (chains or programs or repair):
        return
    names = {entry["chain"]["name"] for entry in objects if "chain" in entry}
    has_ufw = "ufw-user-input" in names or any("-N ufw-user-input" in listing for listing in legacy.values())
    for port in _join_consecutive(find_published(objects)):
        numbers, _, protocol = port.partition("/")
        commands = [_format_iptables(program, _count_legacy_bans(legacy[program]), port) for program in programs]
        for (family, table, chain), bans in chains.items():
            if table == "firewalld":
                commands.append(f"firewall-cmd --add-port={port} && firewall-cmd --permanent --add-port={port}")
            elif (table, chain) == ("filter", "INPUT") and family != "inet":
                commands.append(_format_iptables(f"{family}tables", bans, port))
            else:
                place = join([family, table, chain])
                where = f"add rule {place} index {bans - 1}" if bans else f"insert rule {place}"
                commands.append(f"nft {where} {protocol} dport {numbers} accept")
        commands = [f"ufw allow {port.replace('-', ':')}"] if has_ufw else commands
        yield port, " && ".join(dict.fromkeys(filter(None, (*commands, repair))))


def _format_iptables(program: str, bans: int, port: str) -> str:
    numbers, _, protocol = port.replace("-", ":").partition("/")
    place = f"INPUT {bans + 1}" if bans else "INPUT"
    return f"{program} -I {place} -p {protocol} --dport {numbers} -j ACCEPT"


def list_dormant_rules(objects: Objects, legacy: Mapping[str, str]) -> Iterator[tuple[str, str]]:
    """Each rule of a `DOCKER-USER` that the new daemon will jump to, with the command that deletes it."""
    contents = _group_rules(objects)
    for family in ("ip", "ip6"):
        calls = [
            rule[-1].get("jump", rule[-1].get("goto", {})).get("target", "")
            for rule in contents.get((family, "filter", "FORWARD"), [])
            if rule and all("counter" in part for part in rule[:-1])
        ]
        rules = contents.get((family, "filter", _USER_CHAIN), [])
        is_empty = all("counter" in part or "return" in part for rule in rules for part in rule)  # as dockerd leaves it
        if not is_empty and not _is_called(calls):
            yield from _describe_nft_rules(family)
    for program, listing in legacy.items():
        if not _is_called(re.findall(r"^-A FORWARD -[jg] (\S+)$", listing, re.MULTILINE)):
            yield from _describe_iptables_rules(program, listing)


def _is_called(calls: Sequence[str]) -> bool:
    """As the daemon decides it (`firewall/userchain.py`). `calls`: the jumps of `FORWARD` that have no condition."""
    return next((name for name in calls if name == _USER_CHAIN or name.startswith("SHOAL-")), "") == _USER_CHAIN


def _describe_iptables_rules(program: str, listing: str) -> list[tuple[str, str]]:
    rules = re.findall(f"^-A ({_USER_CHAIN} .*)", listing, re.MULTILINE)
    return [(rule, f"{program} -D {rule}") for rule in rules if rule != f"{_USER_CHAIN} -j RETURN"]


def _describe_nft_rules(family: str) -> list[tuple[str, str]]:
    """Only iptables can show all rules that it has written, and it may refuse those of nft."""
    program, place = f"{family}tables-nft", f"{family} filter {_USER_CHAIN}"
    with suppress(OSError):
        done = subprocess.run([program, "-S", _USER_CHAIN], capture_output=True, errors="replace", check=False)
        if rules := _describe_iptables_rules(program, done.stdout):
            return rules
    listed = re.findall(r"^\t\t(.*) # handle (\d+)$", _run_nft(f"list chain {place}", _HANDLES) or "", re.MULTILINE)
    if not listed:
        sys.exit(f"failed to list the rules of {place}")
    return [(f"{_USER_CHAIN} {rule}", f"nft delete rule {place} handle {handle}") for rule, handle in listed]


def _run_nft(commands: str, flags: int = _JSON_OUTPUT) -> str | None:
    """The output, or None after a failure. Hosts need not have the program nft."""
    library = ctypes.CDLL("libnftables.so.1")
    library.nft_ctx_new.restype, library.nft_ctx_get_output_buffer.restype = ctypes.c_void_p, ctypes.c_char_p
    context = ctypes.c_void_p(library.nft_ctx_new(0))
    library.nft_ctx_output_set_flags(context, flags)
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


def _check_ports(objects: Objects, legacy: Mapping[str, str]) -> Iterator[tuple[str, str]]:
    settings: dict[str, Any] = {}
    with suppress(OSError, ValueError, TypeError):
        settings.update(json.loads(SETTINGS.read_text()))
    if settings.get("ports-bypass-firewall") is True:
        return
    repair = probe_return_path() if legacy or _list_input_chains(objects) else ""
    in_swarm = Path(settings.get("data-root") or DATA_ROOT, "swarm", "state.json").exists()
    # After apt remove or a boot without the daemon, the kernel has no ports, but the services return with theirs.
    may_close = repair or find_filtering_chains(objects) or any(map(is_legacy_filtering, legacy.values()))
    if in_swarm and may_close and not any(name.startswith("shoal_") for name in _list_tables(objects)):
        sys.exit("this host has a firewall and is in a swarm, whose ports are not known while shoald does not run")
    yield from list_closing(objects, legacy, repair)


def main(names: Sequence[str] = ()) -> None:
    checks = {"ports": _check_ports, "rules": list_dormant_rules}
    if not checks.keys() >= set(names):
        sys.exit("usage: closingports.py [ports] [rules]")
    objects, legacy = _read_nftables(), _read_legacy()
    for name in names or checks:
        for subject, command in checks[name](objects, legacy):
            sys.stdout.write(f"{subject}\t{command}\n")


if __name__ == "__main__":
    main(sys.argv[1:])
