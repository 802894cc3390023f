"""WireGuard for hosts on a kernel that has none: wireguard-go provides the link, which the daemon then uses."""

from lab import hosts
from lab.lab import HOST_BIN, Lab
from lab.paths import WIREGUARD_TOOLS

_START = f"""
set -e
mkdir -p {HOST_BIN}
ln -sf "$0/wg" {HOST_BIN}/wg
if ip link add shoal-wg type wireguard 2>/dev/null; then ip link delete shoal-wg; exit; fi
[ ! -S /run/wireguard/shoal-wg.sock ] || exit 0
setsid "$0/wireguard-go" -f shoal-wg </dev/null >/run/wireguard-go.log 2>&1 &
for _ in $(seq 300); do [ -S /run/wireguard/shoal-wg.sock ] && exit; sleep 0.1; done
cat /run/wireguard-go.log >&2
exit 1
"""


def provide(lab: Lab, host: str) -> None:
    """Lasts until the host's next power loss."""
    hosts.run_in(lab.name, lab.host(host), ["sh", "-c", _START, str(WIREGUARD_TOOLS)])
