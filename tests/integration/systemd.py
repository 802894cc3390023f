"""A machine that systemd runs: this one's files, or other ones, in namespaces of their own. What is written is kept
apart."""

import os
import subprocess
import time
from pathlib import Path

from lab import cgroups
from lab.paths import ROOT, TOOLS
from tests.support.waiting import DEADLINE_S

PROGRAM = Path("/lib/systemd/systemd")
SPACES = ("--mount", "--pid", "--net", "--uts", "--ipc", "--cgroup")
UNITS_OFF = ("modules-load", "udevd", "udev-trigger", "binfmt", "random-seed")
"""They would set up the kernel, which is this machine's."""

_BOOT = """
set -e
disk=$1 system=$2 project=$3 off=$4 services=$5
shift 5
mkdir -p "$disk/root" "$disk/up" "$disk/work" "$disk/data"
mount -t overlay overlay -o "lowerdir=$system,upperdir=$disk/up,workdir=$disk/work" "$disk/root"
cd "$disk/root"
mkdir -p var/lib/shoal
if [ "$system" = / ]; then
    mkdir -p ".$project"
    mount --rbind "$project" ".$project"
fi
mount --bind "$disk/data" var/lib/shoal
mount -t proc proc proc
mount -t sysfs sysfs sys
if [ "$1" = v2 ]; then mount -t cgroup2 cgroup2 sys/fs/cgroup; else
    mount -t tmpfs -o mode=755 tmpfs sys/fs/cgroup
    while [ $# -gt 0 ]; do mkdir "sys/fs/cgroup/$1"; mount -t cgroup -o "$2" cgroup "sys/fs/cgroup/$1"; shift 2; done
fi
for each in run tmp dev; do mount -t tmpfs -o mode=755 tmpfs "$each"; done
for each in null zero full random urandom tty; do touch "dev/$each"; mount --bind "/dev/$each" "dev/$each"; done
mkdir dev/pts dev/shm
mount -t devpts -o newinstance,ptmxmode=0666 devpts dev/pts
ln -s pts/ptmx dev/ptmx
if [ "$services" = all ]; then
    # They and the packages' scripts may change only the kernel settings of their own network namespace.
    mount --bind proc/sys proc/sys
    mount --bind proc/sys/net proc/sys/net
    mount -o remount,bind,ro proc/sys
    mount -o remount,bind,ro sys
    [ ! -w proc/sys/kernel/pid_max ]
    chmod 1777 tmp
else
    for unit in etc/systemd/system/*.wants/*; do
        case "$unit" in */shoald.*) ;; *) rm -f "$unit" ;; esac # what else this machine runs stays away
    done
    off="$off sysctl"
fi
for unit in $off; do ln -sf /dev/null "etc/systemd/system/systemd-$unit.service"; done
ip link set lo up
mkdir -p .old
pivot_root . .old
umount -l /.old
# The last word allows a newer systemd to use cgroups of version 1.
exec /usr/bin/env -i container=test PATH=/usr/sbin:/usr/bin:/sbin:/bin /lib/systemd/systemd --log-target=console \
    SYSTEMD_CGROUP_ENABLE_LEGACY_FORCE=1
"""


class Machine:
    """`disk` holds what was written: it is there again after a restart."""

    def __init__(self, disk: Path, system: Path = Path("/"), name: str = "sd", *, all_services: bool = False) -> None:
        """`system`: the root file system. This machine's brings the project and its tools with it.
        `all_services`: start all that are enabled there, not only Shoal."""
        self._services = "all" if all_services else "shoal"
        self._disk = disk
        self._system = system
        self._lab = f"{os.environ.get('SHOAL_TEST_RUN', 'own')}-{name}"
        self.first = 0
        """Its process 1, by this machine's number."""

    def power_on(self) -> None:
        """Returns when systemd has started what is to start."""
        entered = cgroups.create(self._lab, "host")
        found = cgroups.hierarchies()
        kinds = ["v2"] if found[0].v2 else [word for mount in found for word in (mount.mount.name, _options(mount))]
        command = ["unshare", *SPACES, "--propagation", "private", "--fork", "bash", "-c", _BOOT, "boot"]
        arguments = [str(self._disk), str(self._system), str(ROOT), " ".join(UNITS_OFF), self._services, *kinds]
        moves = "".join(f"echo $$ >'{directory}/cgroup.procs' && " for directory in entered)
        self._disk.mkdir(parents=True, exist_ok=True)
        with (self._disk / "console").open("ab") as console:
            starter = subprocess.Popen(
                ["sh", "-c", f'{moves}exec "$@"', "sh", *command, *arguments],
                stdin=subprocess.DEVNULL,
                stdout=console,
                stderr=console,
                start_new_session=True,
            )
        self._starter = starter
        deadline = time.monotonic() + DEADLINE_S
        while not self._is_up():
            assert starter.poll() is None, self.console()
            assert time.monotonic() < deadline, self.console()
            time.sleep(0.1)

    def _is_up(self) -> bool:
        children = Path(f"/proc/{self._starter.pid}/task/{self._starter.pid}/children").read_text().split()
        try:
            if not children or "systemd" not in Path(f"/proc/{children[0]}/comm").read_text():
                return False
        except FileNotFoundError, ProcessLookupError:  # a command before systemd has just ended
            return False
        self.first = int(children[0])
        return self.ask("systemctl", "is-system-running").stdout.strip() in ("running", "degraded")

    @property
    def is_off(self) -> bool:
        return self._starter.poll() is not None

    def console(self) -> str:
        return (self._disk / "console").read_text(errors="replace")[-4000:]

    def ask(self, *command: str, timeout_s: float = DEADLINE_S) -> subprocess.CompletedProcess[str]:
        """Run a command on the machine."""
        entering = ["nsenter", "--target", str(self.first), "--all"]
        tools = f"{TOOLS / 'bin'}:" if self._system == Path("/") else ""
        path = f"PATH={tools}/usr/sbin:/usr/bin:/sbin:/bin"
        return subprocess.run(
            [*entering, "env", "-i", path, "HOME=/root", *command],
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=timeout_s,
            check=False,
        )

    def run(self, *command: str, timeout_s: float = DEADLINE_S) -> str:
        """Its output; it has to succeed."""
        done = self.ask(*command, timeout_s=timeout_s)
        assert done.returncode == 0, f"{command}: {done.returncode}\n{done.stdout}{done.stderr}\n{self.console()}"
        return done.stdout

    def write(self, path: str, text: str) -> None:
        self.run("sh", "-c", 'mkdir -p "$(dirname "$0")" && printf %s "$1" >"$0"', path, text)

    def shut_down(self, *command: str, timeout_s: float = DEADLINE_S) -> None:
        """In good order: `systemctl poweroff`, or another command that ends the machine."""
        self.ask(*(command or ("systemctl", "poweroff")))
        self._starter.wait(timeout_s)
        self.power_off()

    def power_off(self) -> None:
        """At once. The disk stays."""
        cgroups.kill(self._lab)
        if self._starter is not None:
            self._starter.wait()
        cgroups.remove(self._lab)


def _options(hierarchy: cgroups.Hierarchy) -> str:
    named = any(option.startswith("name=") for option in hierarchy.options)
    return ",".join((["none"] if named else []) + list(hierarchy.options))
