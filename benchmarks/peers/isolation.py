"""Hosts on which a peer can reach nothing outside the lab and cannot change the machine's kernel settings."""

import contextlib
import json
import signal
from collections.abc import Iterator, Mapping
from pathlib import Path

from benchmarks.peers.system import NODES, WORKERS
from lab import hosts, network
from lab.lab import Lab
from lab.paths import LabError
from lab.state import Engine

COPIED = (
    "/proc/sys/vm/overcommit_memory",
    "/proc/sys/vm/panic_on_oom",
    "/proc/sys/kernel/panic",
    "/proc/sys/kernel/panic_on_oops",
    "/proc/sys/kernel/keys/root_maxkeys",
    "/proc/sys/kernel/keys/root_maxbytes",
)
"""The kubelet exits if it cannot write these, so each host gets copies in plain files. dockerd writes the last two."""
WATCHED = (
    *COPIED,
    "/proc/sys/net/netfilter/nf_conntrack_max",
    "/proc/sys/net/netfilter/nf_conntrack_buckets",
    "/proc/sys/net/netfilter/nf_conntrack_tcp_timeout_established",
    "/proc/sys/net/netfilter/nf_conntrack_tcp_timeout_close_wait",
    "/proc/sys/net/ipv4/conf/all/route_localnet",
    "/proc/sys/net/ipv4/ip_forward",
    "/sys/module/nf_conntrack/parameters/hashsize",
)
"""What the kubelet, kube-proxy and dockerd are known to set."""

# /proc/sys/net belongs to the host's network namespace and stays writable. The kubelet keeps logs in /var/log.
MASK = """
set -e
mount --bind /proc/sys /proc/sys
mount --bind /proc/sys/net /proc/sys/net
mount -o remount,bind,ro /proc/sys
mount --bind -o ro /sys/module /sys/module
mkdir /run/sysctl /var/lib/log /var/lib/home /var/lib/tmp
for file; do
    cat "$file" >"/run/sysctl/${file##*/}"
    mount --bind "/run/sysctl/${file##*/}" "$file"
done
mount --bind /var/lib/log /var/log
test ! -w /proc/sys/vm/swappiness
"""
PRIVATE_DIRECTORIES = {"HOME": "/var/lib/home", "TMPDIR": "/var/lib/tmp"}


class IsolationError(LabError):
    """The machine is not protected from the peers. This ends the whole run."""


def settings() -> dict[str, str]:
    """The machine's values of `WATCHED`."""
    return {name: Path(name).read_text().strip() for name in WATCHED if Path(name).exists()}


def changes(before: Mapping[str, str], after: Mapping[str, str]) -> list[str]:
    """One line for each changed setting. Those of a module that was loaded in between have no earlier value."""
    return [f"{name}: {old} -> {after.get(name)}" for name, old in before.items() if after.get(name) != old]


@contextlib.contextmanager
def isolated(name: str, engine: Engine) -> Iterator[Lab]:
    """A lab whose nodes run nothing yet. Raises IsolationError if a setting of the machine has changed afterwards."""
    before = settings()
    lab = Lab(name)
    try:
        lab.up(managers=1, workers=len(WORKERS), engine=engine, start_engines=False)
        _check_routes(lab)
        for node in NODES:
            try:
                hosts.run_in(name, lab.host(node), ["sh", "-c", MASK, "sh", *COPIED])
            except LabError as error:
                raise IsolationError(f"failed to mask the kernel settings: {error}") from None
        yield lab
    finally:
        try:
            with _uninterrupted():
                lab.down()
        finally:
            if changed := changes(before, settings()):
                raise IsolationError(f"kernel settings of the machine have changed: {'; '.join(changed)}")


def _check_routes(lab: Lab) -> None:
    """The hosts' only gateway is the switch, which must know no network but the lab's."""
    routes = json.loads(hosts.run_in(lab.name, lab.host("switch"), ["ip", "-json", "route"]))
    if [(route["dev"], route.get("scope")) for route in routes] != [(network.BRIDGE, "link")]:
        raise IsolationError(f"the lab has a route to the outside: {routes}")


@contextlib.contextmanager
def _uninterrupted() -> Iterator[None]:
    """Defer Ctrl-C and other requests to exit until the end of the block."""
    previous = signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGINT, signal.SIGTERM, signal.SIGHUP})
    try:
        yield
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, previous)
