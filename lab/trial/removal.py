"""Removes what a trial has installed on a host, by the record of what the host had before. It can be repeated."""

import shlex
from typing import Any

from api.errors import Conflict
from api.types.system import SystemInfo
from cli.swarm.nodes.host import Host
from lab.trial.hosts import BACKUP_USER, LIST_PACKAGES, RECORD
from lab.trial.steps import STACK

PLAN = "remove Shoal with its swarm and data, and the trial's packages, ufw rules, user and backups"
_UFW_COMMENT = " comment 'shoal'"
_HAS_DATA = '[ -n "$(ls -A /var/lib/shoal 2>/dev/null)" ]'

# Of the new packages, apt decides which are unneeded. So a new kernel stays, and so does what the user has added.
_REMOVE_PACKAGES = f"""
export DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1
cd {RECORD}
apt() {{ apt-get -y -o DPkg::Lock::Timeout=600 "$@" >&2; }}
list_new() {{ {LIST_PACKAGES} | comm -13 packages -; }}
list_new >new
if grep -qx shoal new; then apt purge shoal; fi
for name in haproxy rsync bubblewrap restic openssh-client wireguard-tools busybox-static apparmor python3-venv \\
    binutils ca-certificates docker-cli docker.io docker-compose docker-compose-v2; do
    if grep -qx $name new; then apt-mark auto $name >&2; fi
done
# Purging docker.io can delete /var/lib/docker. The trial never starts dockerd, so anything there is the user's.
if grep -qx docker.io new && [ -n "$(ls -A /var/lib/docker 2>/dev/null)" ]; then apt-mark manual docker.io >&2; fi
if grep -qx busybox packages && grep -qx busybox-static new; then apt install --no-install-recommends busybox; fi
unneeded=$(apt-get --simulate -o APT::AutoRemove::SuggestsImportant=false autoremove |
    awk '$1 == "Remv" {{ print $2 }}' | sort | comm -12 new -)
# dpkg, unlike apt, refuses to take other packages along.
[ -z "$unneeded" ] || dpkg --purge $unneeded >&2
if grep -qx docker.io new && ! list_new | grep -qx docker.io; then systemctl unmask docker.service docker.socket; fi
list_new
"""
_REMOVE_REST = f"""
if id {BACKUP_USER} >/dev/null 2>&1; then
    loginctl terminate-user {BACKUP_USER} || true
    userdel --force {BACKUP_USER}
fi
user=$(cat {RECORD}/user)
if [ ! -s {RECORD}/group ] && ! command -v dockerd; then
    ! getent group docker || groupdel docker
elif ! cut -d: -f4 {RECORD}/group | tr , '\\n' | grep -qxF "$user"; then
    gpasswd --delete "$user" docker || true
fi
rm -rf /var/cache/shoal /var/log/shoal-install.log {RECORD}
"""


def check(destination: str) -> bool:
    """Whether a trial has changed the host. Raises Conflict if it has been used for something else since."""
    with Host(destination) as host:
        if host.attempt_script(f"test -d {RECORD}").returncode:
            return False
        if _has_data(host) and (others := _fetch_other_objects(host)):
            raise Conflict(
                f"nothing was changed: {destination} has {', '.join(others)}, which the trial has not made. "
                "Remove that first, or uninstall Shoal by hand (docs/guides/leaving.md)"
            )
        return True


def _has_data(host: Host) -> bool:
    return host.attempt_script(_HAS_DATA).returncode == 0


def _fetch_other_objects(host: Host) -> list[str]:
    """Asks only for this node's own, because the swarm may have no leader."""
    containers = host.daemon.get("/containers/json", list[dict[str, Any]], all=1, local=True)
    volumes = host.daemon.get("/volumes", dict[str, Any], local=True)["Volumes"] or []
    return list_other_objects(containers, volumes)


def list_other_objects(containers: list[dict[str, Any]], volumes: list[dict[str, Any]]) -> list[str]:
    """Those that are not of the trial's stack. Pure."""
    objects = [("container", container["Names"][0].lstrip("/")) for container in containers]
    objects += [("volume", volume["Name"]) for volume in volumes]
    return [f"the {kind} {name}" for kind, name in objects if not name.startswith(f"{STACK}_")]


def remove(destination: str) -> str:
    """Returns the result for the user."""
    with Host(destination) as host:
        if _has_data(host):
            if host.daemon.get("/info", SystemInfo).swarm.local_node_state != "inactive":
                host.daemon.request("POST", "/swarm/leave", force=1)
            host.run("shoal uninstall --purge --yes", what="uninstall Shoal")
        before = host.run(f"cat {RECORD}/ufw", what="read the trial's record")
        now = host.attempt_script("ufw show added").stdout.decode()
        host.run("\n".join(plan_ufw_commands(before, now)), what="change the firewall")
        left = host.run(_REMOVE_PACKAGES, what="remove the packages").split()
        host.run(_REMOVE_REST, what="remove the trial's files")
        result = "removed"
        if left:
            result += f". These new packages stay, because apt counts them as needed: {' '.join(left)}"
        if host.attempt_script("firewall-cmd --state").returncode == 0:
            result += ". The ports in firewalld stay open: see firewall-cmd --list-all"
        return result


def plan_ufw_commands(before: str, now: str) -> list[str]:
    """Takes two outputs of `ufw show added`. Pure.

    If the host had a rule for the same port, Shoal's has replaced it, so that one is added again.
    """
    earlier = {_parse_ufw_match(line): line for line in before.splitlines() if line.startswith("ufw ")}
    commands = []
    for line in now.splitlines():
        if line.endswith(_UFW_COMMENT):
            match = _parse_ufw_match(line)
            commands.append(shlex.join(["ufw", "delete", "allow", *match]))
            if match in earlier:
                rule, _, comment = earlier[match].partition(" comment '")
                words = rule.split()
                if comment:
                    words += ["comment", comment.removesuffix("'")]
                commands.append(shlex.join(words))
    return commands


def _parse_ufw_match(line: str) -> tuple[str, ...]:
    """The words between a rule's action and its comment."""
    return tuple(line.partition(" comment '")[0].split()[2:])
