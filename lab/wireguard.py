"""WireGuard for hosts on a kernel that has none: wireguard-go provides the link, which the daemon then uses."""

from lab import hosts
from lab.paths import WIREGUARD_TOOLS
from lab.state import Host

_START = """
set -e
mkdir -p "$1"
ln -sf "$0/wg" "$1/wg"
if ip link add shoal-wg type wireguard 2>/dev/null; then ip link delete shoal-wg; exit; fi
[ ! -S /run/wireguard/shoal-wg.sock ] || exit 0
setsid "$0/wireguard-go" -f shoal-wg </dev/null >/run/wireguard-go.log 2>&1 &
for _ in $(seq 300); do [ -S /run/wireguard/shoal-wg.sock ] && exit; sleep 0.1; done
cat /run/wireguard-go.log >&2
exit 1
"""


def start(lab: str, host: Host, programs: str) -> None:
    """`programs`: the host's directory for `wg`. Lasts until the host's next power loss."""
    hosts.run_in(lab, host, ["sh", "-c", _START, str(WIREGUARD_TOOLS), programs])
