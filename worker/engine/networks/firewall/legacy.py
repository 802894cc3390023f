"""The older iptables. nftables does not list their tables, so the host's own iptables program reads and writes them.

The kernel reports no changes of these tables. `read_state` is cheap and differs after most changes.
"""

import ctypes
import re
import shutil
import socket
import struct
from pathlib import Path

from api.errors import Internal
from base.libc import check, libc
from base.programs import ProgramError, run_program
from worker.engine.networks.firewall.foreignrules import SOURCES, Chain, ForeignChain, Step

_NAMES = {"ip": Path("/proc/thread-self/net/ip_tables_names"), "ip6": Path("/proc/thread-self/net/ip6_tables_names")}
_PROGRAMS = {"ip": "iptables-legacy", "ip6": "ip6tables-legacy"}
_LEVELS = {"ip": (socket.AF_INET, socket.IPPROTO_IP), "ip6": (socket.AF_INET6, socket.IPPROTO_IPV6)}
_GET_INFO, _INFO_BYTES = 64, 84
"""IPT_SO_GET_INFO and struct ipt_getinfo of linux/netfilter_ipv4/ip_tables.h; the same for IPv6."""
_TIMEOUT_S = 10.0
_LINK = re.compile(r'-(?P<side>[io]) "?(?P<link>[^" ]+)"? -j (?P<verdict>ACCEPT|RETURN)')
_RULE = re.compile(r'(?P<side>[io])ifname "(?P<link>[^"]+)" (?P<verdict>accept|return)')
_ENDS = {"-j ACCEPT": "accept", "-j DROP": "drop", "-j RETURN": "return"}
_CONDITIONAL = re.compile(r"(?P<conditions>.+) (?P<end>-[jg] \S+)(?: --.*)?")
_SOURCES = re.compile(r"(?<!! )(?:(?<!\S)-s |--match-set \S+ src\b)")


def is_present(foreign_chain: ForeignChain) -> bool:
    """Whether this host uses such a table."""
    names = _NAMES.get(foreign_chain.family)
    try:
        return names is not None and foreign_chain.table in names.read_text().split()
    except OSError:  # a kernel without
        return False


def read(listing: str, chain: str) -> Chain:
    """Parse a chain from the output of `-S`, as `passage` describes chains. Rules are named by their number. Pure."""
    rules = [line.removeprefix(f"-A {chain} ") for line in listing.splitlines() if line.startswith(f"-A {chain} ")]
    return Chain(
        f"-P {chain} DROP" in listing.splitlines(), tuple((_to_nft_syntax(rule), n) for n, rule in enumerate(rules, 1))
    )


def _to_nft_syntax(rule: str) -> str:
    match = _LINK.fullmatch(rule)
    if match is not None:
        return f'{match["side"]}ifname "{match["link"]}" {match["verdict"].lower()}'
    if rule.startswith("-j REJECT"):
        return "reject"
    if match := _CONDITIONAL.fullmatch(rule):
        return f"{SOURCES if _SOURCES.search(match['conditions']) else '?'} {_to_nft_syntax(match['end'])}"
    verb, _, chain = rule.partition(" ")
    if rule in _ENDS or " " in chain:
        return _ENDS.get(rule, "?")
    return {"-j": "jump ", "-g": "goto "}.get(verb, "? ") + chain


def to_restore_input(foreign_chain: ForeignChain, step: Step) -> str:
    """Input for `iptables-restore --noflush` that carries out a step in one transaction. Pure."""
    uncalled = [f"-D {foreign_chain.chain} -j {step.own}"] * len(step.calls)
    lines = ["*filter", f":{step.own} - [0:0]"]
    if step.rules:
        matches = filter(None, map(_RULE.fullmatch, step.rules))
        lines += [
            f'-A {step.own} -{match["side"]} "{match["link"]}" -j {match["verdict"].upper()}' for match in matches
        ]
        number = step.before - sum(call < step.before for call in step.calls) if step.before is not None else 0
        where = f"-I {foreign_chain.chain} {number}" if number else f"-A {foreign_chain.chain}"
        lines += [*uncalled, f"{where} -j {step.own}"]
    else:
        lines += [*uncalled, f"-X {step.own}"]
    return "\n".join((*lines, "COMMIT", ""))


def list_rules(foreign_chain: ForeignChain) -> str:
    """All rules of the table. Blocking. Raises Internal."""
    return _run_iptables([_PROGRAMS[foreign_chain.family], "-w", "-S"])


def perform(foreign_chain: ForeignChain, step: Step) -> None:
    """Blocking. Raises Internal."""
    _run_iptables(
        [f"{_PROGRAMS[foreign_chain.family]}-restore", "-w", "--noflush"], to_restore_input(foreign_chain, step)
    )


def insert_jump(foreign_chain: ForeignChain, target: str) -> None:
    """As the first rule. Blocking. Raises Internal."""
    _run_iptables([_PROGRAMS[foreign_chain.family], "-w", "-I", foreign_chain.chain, "-j", target])


def _run_iptables(command: list[str], text: str = "") -> str:
    program = shutil.which(command[0])
    if program is None:
        raise Internal(f"this host has rules of the older iptables, and no program {command[0]}")
    try:
        return run_program([program, *command[1:]], timeout_s=_TIMEOUT_S, stdin=text)
    except ProgramError as error:
        raise Internal(f"{command[0]}: {error}") from None


def read_state(foreign_chain: ForeignChain) -> bytes:
    """Positions and lengths of the table's chains. Raises OSError."""
    family, level = _LEVELS[foreign_chain.family]
    buffer = ctypes.create_string_buffer(struct.pack("32s52x", foreign_chain.table.encode()), _INFO_BYTES)
    size = ctypes.c_uint32(_INFO_BYTES)
    with socket.socket(family, socket.SOCK_RAW | socket.SOCK_CLOEXEC, socket.IPPROTO_RAW) as asking:
        check(libc.getsockopt(asking.fileno(), level, _GET_INFO, buffer, ctypes.byref(size)))
    return buffer.raw
