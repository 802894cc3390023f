"""Debian 13's firewalls, in a root of their own, so that they change nothing outside their namespaces."""

import os
import sys
from dataclasses import dataclass
from pathlib import Path

from lab.paths import TOOLS

STRANGER = "registry"
"""The lab host that is no node."""
_PROGRAM = str(Path(__file__).with_name("echo.py"))
ECHO = (os.path.realpath(sys.executable), "-I", "-S", _PROGRAM)
_MOUNTS = [
    f"--mount=type=bind,src={path},dst={path},readonly"
    for path in sorted({"/usr", "/lib", "/lib64", sys.base_prefix, _PROGRAM})
    if Path(path).exists()
]
SERVER = (*_MOUNTS, "busybox", *ECHO, "serve", "80")
"""The last arguments of `docker run` and `docker service create`."""
FILES = TOOLS / "firewalld"
ROOT = "/run/firewalld-root"
SET_UP = f"""
mkdir -p /run/dbus /run/changes {ROOT}
mount -t tmpfs tmpfs /run/changes
mkdir /run/changes/up /run/changes/work
mount -t overlay overlay -o lowerdir={FILES},upperdir=/run/changes/up,workdir=/run/changes/work {ROOT}
for each in dev proc run/dbus; do mkdir -p {ROOT}/$each; mount --rbind /$each {ROOT}/$each; done
printf 'root:x:0:0::/:\\nmessagebus:x:101:101::/:\\n' >{ROOT}/etc/passwd
printf 'root:x:0:\\nmessagebus:x:101:\\n' >{ROOT}/etc/group
printf '%s %s\\n' ip 0 icmp 1 tcp 6 udp 17 dccp 33 gre 47 esp 50 ah 51 ipv6-icmp 58 sctp 132 >{ROOT}/etc/protocols
for each in iptables ip6tables; do
    for suffix in '' -save -restore; do ln -sf xtables-nft-multi {ROOT}/usr/sbin/$each$suffix; done
done
cp {ROOT}/usr/share/ufw/iptables/*.rules {ROOT}/usr/share/ufw/ufw.conf {ROOT}/etc/ufw
sed -i 's/^IPT_SYSCTL=.*/IPT_SYSCTL=/' {ROOT}/etc/default/ufw
sed -i 's/^LOGLEVEL=.*/LOGLEVEL=off/' {ROOT}/etc/ufw/ufw.conf
rm -f /run/dbus/*
chroot {ROOT} dbus-daemon --system --fork --nopidfile
"""
"""For a shell in a mount namespace with a /run of its own."""


def in_root(script: str) -> list[str]:
    """The command line that runs a shell script there."""
    return ["chroot", ROOT, "/usr/bin/env", "-i", "PATH=/usr/sbin:/usr/bin", "sh", "-ec", script]


@dataclass(frozen=True)
class Firewall:
    """Scripts for `in_root`."""

    turn_on: str
    """It then denies everything but the ports of the swarm."""
    allow: str
    """With `{port}` and `{protocol}`."""
    turn_off: str = "nft flush ruleset"


def _iptables(suffix: str) -> Firewall:
    both = f"for t in 'iptables{suffix} -w' 'ip6tables{suffix} -w'; do"
    return Firewall(
        f"""ip6tables{suffix} -w -A INPUT -p ipv6-icmp -j ACCEPT
        {both}
            $t -A INPUT -i lo -j ACCEPT
            $t -A INPUT -m conntrack --ctstate ESTABLISHED,RELATED -j ACCEPT
            $t -A INPUT -p tcp -m multiport --dports 2377,7946 -j ACCEPT
            $t -A INPUT -p udp --dport 4789 -j ACCEPT
            $t -P INPUT DROP
        done""",
        f"{both} $t -I INPUT -p {{protocol}} --dport {{port}} -j ACCEPT; done",
        f"{both} $t -P INPUT ACCEPT; $t -F INPUT; done; nft flush ruleset",
    )


FIREWALLS = {
    "ufw": Firewall(
        "ufw allow 2377,7946/tcp; ufw allow 4789/udp; ufw --force enable",
        "ufw allow {port}/{protocol}",
        "ufw --force reset; rm /etc/ufw/*.rules.*; nft flush ruleset",
    ),
    "firewalld": Firewall(
        """firewall-offline-cmd --add-port 2377/tcp --add-port 7946/tcp --add-port 4789/udp
        firewalld --log-target file >/dev/null 2>&1
        until firewall-cmd --state; do sleep 0.1; done""",
        "firewall-cmd --add-port {port}/{protocol}",
        """pid=$(cat /var/run/firewalld.pid); kill $pid; while [ -e /proc/$pid/exe ]; do sleep 0.05; done
        rm -f /etc/firewalld/zones/public.xml*""",
    ),
    "nftables": Firewall(
        """nft 'table inet host { chain input { type filter hook input priority 0; policy drop;
            iif lo accept; ct state established,related accept; meta l4proto ipv6-icmp accept;
            tcp dport { 2377, 7946 } accept; udp dport 4789 accept; }; }'""",
        "nft add rule inet host input {protocol} dport {port} accept",
    ),
    "iptables": _iptables(""),
    "iptables-legacy": _iptables("-legacy"),
}
