"""What the trial itself reads and sets up on a host. `shoal node add` does the rest."""

import re
from collections.abc import Sequence
from dataclasses import dataclass

from api.errors import Conflict
from api.types.system import SwarmInfo, SystemInfo
from base.programs import run_program
from cli.swarm.nodes import facts
from cli.swarm.nodes.host import SOCKET, Host

RECORD = "/var/lib/shoal-trial"
"""What the host had before. Only a host with this directory is ever cleaned."""
BACKUP_USER = "shoal-trial"
LIST_PACKAGES = (
    r"dpkg-query -W -f '${db:Status-Status} ${Package}\n' | sed -n '/^not-installed/!s/^[^ ]* //p' | sort -u"
)

# It asks no daemon, because a stopped one has containers too, and a request could start it.
_FIND_USES = f"""
[ ! -e {RECORD} ] || echo "an earlier trial (script/trial --remove removes it)"
! id {BACKUP_USER} >/dev/null 2>&1 || echo "the user {BACKUP_USER}"
for path in $(command -v shoal) $(command -v shoald) {SOCKET} /etc/systemd/system/shoald.service \\
    /etc/shoal/* /var/lib/shoal/*; do
    if [ -e "$path" ]; then echo "Shoal or its data ($path)"; break; fi
done
data_root=$(sed -n 's/.*"data-root" *: *"\\([^"]*\\)".*/\\1/p' /etc/docker/daemon.json 2>/dev/null || true)
for path in "${{data_root:-/var/lib/docker}}"/containers/*/ /var/snap/docker/common/var-lib-docker/containers/*/ \\
    /var/lib/containers/storage/*-containers/*/ /home/*/.local/share/containers/storage/*-containers/*/ \\
    /home/*/.local/share/docker/containers/*/ /var/lib/lxc/*/ /var/lib/incus/containers/* \\
    /var/snap/lxd/common/lxd/containers/*; do
    if [ -e "$path" ] || [ -L "$path" ]; then echo "containers (in $(dirname "$path"))"; break; fi
done
grep -hsxE 'containerd-shim|conmon|lxc-start|systemd-nspawn' /proc/[0-9]*/comm | sed 's/.*/running containers (&)/;q'
"""
_DESCRIBE_MACHINE = """
memory=$(awk '/^MemTotal/ { print int($2 / 1024) }' /proc/meminfo)
if [ -e /sys/fs/cgroup/cgroup.controllers ]; then cgroups=v2; else cgroups=v1; fi
echo "$(nproc) CPUs, $memory MiB, cgroup $cgroups, virtualization: $(systemd-detect-virt 2>/dev/null || true)"
"""
_IDENTIFY = "cat /proc/sys/kernel/random/boot_id; readlink /proc/self/ns/net"
"""Clones of an image may share their machine ID and name. Containers share the boot ID, but not the namespace."""
_RECORD_STATE = f"""
[ ! -e {RECORD} ]
install -d -m 755 {RECORD}.new
cd {RECORD}.new
{LIST_PACKAGES} >packages
getent group docker >group || true
ufw show added >ufw 2>/dev/null || true
echo "$1" >user
mv {RECORD}.new {RECORD}
"""
# The password `*` matches nothing, and unlike the default it does not lock the account for keys.
_SERVE_BACKUPS = f"""
useradd --system --user-group --password '*' --shell /usr/sbin/nologin --home-dir {RECORD}/home {BACKUP_USER}
install -d -m 700 -o {BACKUP_USER} {RECORD}/home {RECORD}/home/.ssh {RECORD}/home/backups
echo "restrict,command=\\"internal-sftp\\" $1" >{RECORD}/home/.ssh/authorized_keys
chmod 644 {RECORD}/home/.ssh/authorized_keys
port=$(sshd -T | sed -n 's/^port //p' | head -n 1)
echo "$port"
ssh-keyscan -T 30 -p "$port" "$2" | grep -v '^#'
"""


@dataclass(frozen=True)
class System:
    """A host before the trial."""

    destination: str
    web_address: str
    """The name or address that SSH connects to, which the visitor uses too."""
    identity: str
    description: str
    names: Sequence[str] = ()
    """All that would identify it in a report."""
    uses: Sequence[str] = ()
    """Why it is not a new host."""
    firewall: str = ""
    """`ufw`, `firewalld`, or empty."""


def inspect(destination: str) -> System:
    """Changes nothing."""
    with Host(destination) as host:
        found = facts.parse(host.run(facts.SCRIPT, SOCKET, "", what="check the host"))
        machine = host.run(_DESCRIBE_MACHINE, what="check the host").strip()
        web_address = _resolve_alias(destination)
        own = [address for address in found.addresses.split() if address not in ("127.0.0.1", "::1")]
        return System(
            destination,
            web_address,
            identity=host.run(_IDENTIFY, what="check the host"),
            description=(
                f"{found.system} {found.release}, {found.architecture}, Linux {found.kernel}, {machine}, "
                f"firewall: {found.firewall or 'neither ufw nor firewalld'}"
            ),
            names=[destination, host.hostname, web_address, found.hostname, *own],
            uses=host.run(_FIND_USES, what="look for containers").splitlines(),
            firewall=found.firewall,
        )


def _resolve_alias(destination: str) -> str:
    """The host may be an alias in the user's SSH configuration."""
    settings = run_program(["ssh", "-G", "--", f"ssh://{destination}"], timeout_s=30)
    return str(re.findall(r"^hostname (\S+)", settings, re.MULTILINE)[0])


def require_unused(systems: Sequence[System]) -> None:
    """Raises Conflict with all reasons."""
    reasons = [f"{system.destination} has {use}" for system in systems for use in system.uses]
    seen: dict[str, str] = {}
    for system in systems:
        if system.identity in seen:
            reasons.append(f"{seen[system.identity]} and {system.destination} are the same host")
        seen[system.identity] = system.destination
    if reasons:
        raise Conflict(
            "\n  ".join(["nothing was changed: the trial reboots its hosts, so it needs new ones", *reasons])
        )


def record_state(destination: str) -> None:
    with Host(destination) as host:
        host.run(_RECORD_STATE, host.user, what="record the host's state")


def open_port(system: System, port: str) -> None:
    """As the first guide asks. The removal finds ufw's rule by its comment."""
    scripts = {"ufw": 'ufw allow "$1" comment shoal', "firewalld": 'firewall-cmd --add-port="$1"'}
    with Host(system.destination) as host:
        host.run(scripts[system.firewall], port, what="open the site's port")


def fetch_swarm_info(destination: str) -> SwarmInfo:
    with Host(destination) as host:
        return host.daemon.get("/info", SystemInfo).swarm


def serve_backups(destination: str, public_key: str) -> tuple[str, str]:
    """Lets the key use SFTP on this node. Returns the repository, and the node's line for known_hosts."""
    address = fetch_swarm_info(destination).node_addr
    with Host(destination) as host:
        port, known_host, *_ = host.run(_SERVE_BACKUPS, public_key, address, what="set up SFTP").splitlines()
    return f"sftp://{BACKUP_USER}@{address}:{port}/{RECORD}/home/backups", known_host


def run_doctor(destination: str) -> None:
    """Raises Upstream with its findings."""
    with Host(destination) as host:
        script = """findings=$(shoal doctor 2>&1) || { echo "$findings" | grep -v '^ok ' >&2; exit 1; }"""
        host.run(script, what="pass shoal doctor")
