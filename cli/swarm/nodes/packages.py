"""Installs and upgrades Shoal's Debian package on a host."""

from __future__ import annotations

import hashlib
from pathlib import Path
from typing import Final

from api.errors import InvalidArgument
from cli.swarm.nodes.host import Host

LOG: Final = "/var/log/shoal-install.log"
_DIRECTORY: Final = "/var/cache/shoal"
_FILE: Final = f"{_DIRECTORY}/shoal.deb"
_UPLOAD: Final = f"""
install -d -m 755 {_DIRECTORY}
cat >{_FILE}
chmod 644 {_FILE}
echo "$1  {_FILE}" | sha256sum --check --quiet >&2
dpkg-deb --show --showformat '${{Package}} ${{Version}} ${{Architecture}} ' {_FILE}
dpkg --print-architecture
"""
# It goes on if the connection ends. A new host often runs its own upgrade, so apt waits for the lock. That
# option does not cover the lock of the lists, so their update is repeated. Ubuntu's needrestart would restart unrelated
# services.
_APT: Final = f"""
trap '' HUP
export DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1
exec 3>&1 4>&2 </dev/null >{LOG} 2>&1
trap '[ $? = 0 ] || tail -n 12 {LOG} >&4' EXIT
add() {{ apt-get install -y --no-remove --no-install-recommends -o DPkg::Lock::Timeout=600 "$@"; }}
update() {{
    for _ in $(seq 120); do
        if errors=$(apt-get update 2>&1); then return 0; fi
        echo "$errors"
        case $errors in *"Could not get lock"*) sleep 5 ;; *) return 1 ;; esac
    done
    return 1
}}
if command -v cloud-init; then timeout 300 cloud-init status --wait || true; fi
candidate() {{ apt-cache policy "$1" | sed -n 's/^ *Candidate: \\([0-9]\\)/\\1/p'; }}
"""
_CANDIDATE: Final = f"""{_APT}
update
candidate shoal >&3
"""
_INSTALL: Final = f"""{_APT}
dpkg --configure -a || true
update || true
if grep -qs Y /sys/module/apparmor/parameters/enabled; then set -- "$@" apparmor; fi
add "$@" haproxy rsync bubblewrap restic openssh-client wireguard-tools
rm -f {_FILE}
"""
_DOCKER_CLI: Final = f"""{_APT}
dpkg --configure -a || true
update || true
if [ -n "$(candidate docker-cli)" ]; then add docker-cli; else
    systemctl mask docker.service docker.socket
    add docker.io
fi
"""


def checked_file(path: str) -> Path:
    """Raises InvalidArgument."""
    try:
        with open(path, "rb") as file:
            if file.read(21) == b"!<arch>\ndebian-binary":
                return Path(path)
    except OSError as error:
        raise InvalidArgument(f"cannot read the package {path}: {error.strerror}") from None
    raise InvalidArgument(f"{path} is not a Debian package: script/package builds one")


def offer(host: Host, file: Path | None) -> str:
    """Copies the file to the host, or updates apt's lists. Returns the version that `install` would install."""
    if file is None:
        if version := host.run(_CANDIDATE, what="update apt's lists").strip():
            return version
        raise InvalidArgument(f"apt on {host.name} has no package shoal: pass --package FILE")
    digest = hashlib.sha256(file.read_bytes()).hexdigest()
    name, version, built_for, needed = host.run(_UPLOAD, digest, what="copy the package", stdin=file).split()[-4:]
    if name != "shoal":
        raise InvalidArgument(f"{file} is the package {name}, not shoal")
    if built_for != needed:
        raise InvalidArgument(f"{file} is for {built_for}, but {host.name} needs a package for {needed}")
    return version


def install(host: Host, file: Path | None) -> None:
    """After `offer`. The package starts or restarts the daemon."""
    host.run(_INSTALL, _FILE if file else "shoal", what=f"install Shoal (see {LOG})")


def install_docker_cli(host: Host) -> None:
    """Where only docker.io has the CLI, its daemon is masked first."""
    host.run(_DOCKER_CLI, what=f"install the docker CLI (see {LOG})")
