"""A laptop that reaches the hosts of a lab over OpenSSH."""

import subprocess

from lab import hosts
from lab.paths import VENV_BIN, tool_environment
from tests.integration.sshhost import SSHD
from tests.support.laptop import Laptop
from tests.support.waiting import DEADLINE_S, until

_SSHD = """
set -e
cd /run
mkdir -p sshd
{ grep -v ^sshd: /etc/passwd; echo 'sshd:x:105:65534::/run/sshd:/usr/sbin/nologin'; } >passwd
echo 'root:*:19000:0:99999:7:::' >shadow
mount --bind passwd /etc/passwd
mount --bind shadow /etc/shadow
[ ! -e /root/.bashrc ] || mount --bind /dev/null /root/.bashrc
echo "$1" >authorized
[ -e /var/lib/ssh_host_key ] || ssh-keygen -q -t ed25519 -N '' -f /var/lib/ssh_host_key
cp /var/lib/ssh_host_key host
exec "$0" -f /dev/null -E /run/sshd.log -h /run/host -o PidFile=/run/sshd.pid -o AuthorizedKeysFile=/run/authorized \
    -o StrictModes=no -o "SetEnv=PATH=$2"
"""


def laptop_for(lab, directory):
    """Starts sshd and WireGuard on each host. A test can put programs for SSH sessions into a host's /run/bin."""
    laptop = Laptop(directory, lab.host("registry").init.pid)
    for name in lab.state().hosts:
        lab.provide_wireguard(name)
        start_sshd(lab, name, laptop)
    return laptop


def start_sshd(lab, name, laptop):
    """Also after a reboot, through which the host keeps its key."""
    path = f"/run/bin:{VENV_BIN}:{lab.environment()['PATH']}"
    command = lab.command(name, ["unshare", "--mount", "sh", "-c", _SSHD, str(SSHD), laptop.public_key, path])
    subprocess.run(command, env=tool_environment(), stdin=subprocess.DEVNULL, check=True, timeout=DEADLINE_S)
    until((hosts.host_run(lab.name, name) / "sshd.pid").exists, what=f"sshd on {name}")
