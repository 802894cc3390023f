"""What a host has, and whether Shoal can run there. Pure."""

import re
from collections.abc import Iterable, Iterator
from ipaddress import ip_address
from typing import Final

import msgspec

from api.rules.network.iptables import read_input
from base import decoding
from base.hostsocket import DOCKER_SOCKET, LINK_CONFIG, SOCKET_DROP_IN

OLDEST: Final = {"debian": (12,), "ubuntu": (24, 4)}
OLDEST_KERNEL: Final = (5, 15)
ARCHITECTURES: Final = ("amd64", "arm64")
FREE_MB_MIN: Final = 1024

# A docker unit that is only stopped may start again, so it keeps its socket. A file on which nothing listens is free.
_DOCKER_SOCKET: Final = f"""
if [ -e {SOCKET_DROP_IN} ]; then
    echo docker_socket=own
elif systemctl show --property=LoadState docker.socket docker.service snap.docker.dockerd.service |
    grep -qvE '^(LoadState=(masked|not-found))?$'; then
    echo docker_socket=foreign
elif [ "$(readlink {DOCKER_SOCKET})" = "$1" ]; then
    [ -e {LINK_CONFIG} ] && echo docker_socket=own || echo docker_socket=free
elif [ -L {DOCKER_SOCKET} ] || [ -d {DOCKER_SOCKET} ] || grep -qE ' (/var)?{DOCKER_SOCKET}$' /proc/net/unix; then
    echo docker_socket=foreign
else
    echo docker_socket=free
fi
"""
_FACTS: Final = r"""
. /etc/os-release
has() { command -v "$1" >/dev/null && echo true || echo false; }
echo "system=$ID"
echo "release=$VERSION_ID"
echo "hostname=$(uname -n)"
echo "kernel=$(uname -r)"
echo "time=$(date +%s)"
echo "architecture=$(dpkg --print-architecture)"
echo "free_mb=$(df -Pk /var/lib | awk 'NR == 2 { print int($4 / 1024) }')"
echo "has_apt=$(has apt-get)"
echo "has_docker=$(has docker)"
[ -d /run/systemd/system ] && echo has_systemd=true
[ -S "$1" ] && echo has_socket=true
{ [ -d /sys/module/wireguard ] || modprobe -n wireguard || [ -S /run/wireguard/shoal-wg.sock ]; } &&
    echo has_wireguard=true
dpkg-query -W -f '${db:Status-Status} ${Version}\n' shoal | sed -n 's/^installed /package=/p'
grep -qs '^ *[0-9]*: [0-9A-F]*:0949 [0-9A-F:]* 0A ' /proc/net/tcp /proc/net/tcp6 && echo has_swarm_port=true
[ -n "$2" ] && ip -o route get "$2" | sed -n 's/.* src \([^ ]*\).*/source=\1/p'
ip -4 -o route get 192.0.2.1 | sed -n 's/.* src \([^ ]*\).*/ipv4=\1/p'
echo "addresses=$(ip -o address show | awk '{ sub("/.*", "", $4); printf "%s ", $4 }')"
echo "routes=$(ip -4 -o route show | awk '$1 ~ "/" && !/ dev shoal-wg / { printf "%s ", $1 }')"
echo "iptables=$(iptables -w -S | tr '\n' '\t')"
ufw status | grep -q '^Status: active' && echo firewall=ufw
firewall-cmd --state >/dev/null && echo firewall=firewalld
echo "docker_users=$(getent group docker | cut -d: -f4)"
"""
SCRIPT: Final = f"set +eu{_FACTS}{_DOCKER_SOCKET}exit 0"
"""Changes nothing. Its arguments are the daemon's socket, and a manager's address or ""."""


class Facts(msgspec.Struct, frozen=True, kw_only=True):
    system: str = ""
    release: str = ""
    """Empty for Debian's testing and unstable."""
    hostname: str = ""
    kernel: str = ""
    time: int = 0
    architecture: str = ""
    free_mb: int = 0
    has_apt: bool = False
    has_docker: bool = False
    docker_socket: str = ""
    """Whose the docker CLI's default socket is: `own`, `foreign` or `free`."""
    docker_users: str = ""
    """The members of the group docker, with commas between them."""
    has_systemd: bool = False
    has_socket: bool = False
    has_wireguard: bool = False
    has_swarm_port: bool = False
    """A program listens on TCP port 2377."""
    package: str = ""
    """The version of Shoal's package, if it is completely installed."""
    source: str = ""
    """Its address on the route to the manager."""
    ipv4: str = ""
    """Its address on the default route."""
    addresses: str = ""
    """Of all its links, with spaces between them."""
    routes: str = ""
    """The IPv4 networks that it is in or has a route to, with spaces between them."""
    firewall: str = ""
    iptables: str = ""
    """The filter table, with tabs between the rules."""


def parse(output: str) -> Facts:
    pairs = (line.partition("=") for line in output.splitlines())
    return decoding.convert({key: value for key, _, value in pairs if value}, Facts, strict=False)


def find_obstacles(facts: Facts) -> Iterator[str]:
    """Why the package cannot be installed."""
    if not facts.has_apt:
        yield f"{facts.system or 'its system'} has no apt. Install Shoal by hand, and repeat this command"
        return
    if facts.release and _parse_version(facts.release) < OLDEST.get(facts.system, ()):
        yield f"{facts.system} {facts.release} is too old: Shoal needs Debian 12, Ubuntu 24.04, or later"
    if _parse_version(facts.kernel) < OLDEST_KERNEL:
        yield f"the kernel {facts.kernel} is too old: Shoal needs 5.15 or later"
    if facts.architecture not in ARCHITECTURES:
        yield f"the architecture is {facts.architecture}, but Shoal needs amd64 or arm64"
    if not facts.has_systemd:
        yield "systemd is not running"
    if facts.free_mb < FREE_MB_MIN:
        yield f"/var/lib has {facts.free_mb} MiB free, but the installation needs {FREE_MB_MIN}"


def refused_ports(facts: Facts, ports: Iterable[str], *, in_tunnel: bool = False) -> list[str]:
    """Those that plain iptables rules certainly refuse, as the images of some providers have them. `ports`: such as
    `443/tcp`. `in_tunnel`: for packets that arrive on WireGuard's link."""
    rules = read_input(facts.iptables.replace("\t", "\n"))
    if facts.firewall or not rules.refuses or not rules.is_simple or (in_tunnel and rules.accepts_tunnel):
        return []
    return [port for port in ports if port not in rules.ports]


def lacks_address(facts: Facts, address: str) -> bool:
    """False if the host's addresses could not be read."""
    try:
        own = [ip_address(text) for text in facts.addresses.split()]
        return bool(own) and ip_address(address) not in own
    except ValueError:  # a node may advertise a name
        return False


def _parse_version(version: str) -> tuple[int, ...]:
    return tuple(int(number) for number in re.findall(r"[0-9]+", version)[:2])
