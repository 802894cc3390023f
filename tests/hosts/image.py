"""Copies of the Debian 13 root file system that `script/debian-image` builds."""

import subprocess
from pathlib import Path

from lab.paths import ROOT

PATH = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
_CHROOT = 'mount -t proc proc "$0/proc"; mount --rbind /dev "$0/dev"; exec chroot "$0" "$@"'
_NETWORK = "[Match]\nName=e*\n\n[Network]\nDHCP=ipv4\n"


def base() -> Path:
    """The cached root file system. Never change it."""
    built = subprocess.run([ROOT / "script/debian-image"], check=True, stdout=subprocess.PIPE, text=True)
    return Path(built.stdout.strip())


def copy(root: Path) -> None:
    subprocess.run(["cp", "-a", base(), root], check=True)


def chroot(root: Path, *command: str) -> str:
    """The output of a command that must succeed. It has no network."""
    isolated = ["unshare", "--mount", "--net", "--uts", "sh", "-ec", _CHROOT, str(root)]
    done = subprocess.run([*isolated, "env", "-i", PATH, *command], capture_output=True, text=True, check=False)
    assert done.returncode == 0, f"{command}: {done.returncode}\n{done.stdout}{done.stderr}"
    return done.stdout


def write(root: Path, path: str, text: str) -> None:
    file = root / path.lstrip("/")
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_text(text)


def make_bootable(root: Path, disk: Path) -> tuple[Path, Path]:
    """Write `root` to a raw disk for a virtual machine with virtio devices. Returns the kernel and the initrd."""
    (kernel,) = root.glob("boot/vmlinuz-*")
    release = kernel.name.removeprefix("vmlinuz-")
    chroot(root, "mktirfs", "-o", "/boot/initrd", "-m", "no", "-M", "no", "--include-modules=virtio_blk", release)
    write(root, "/etc/systemd/network/wired.network", _NETWORK)
    write(root, "/etc/fstab", "/dev/vda / ext4 defaults 0 0\n")
    chroot(root, "systemctl", "enable", "systemd-networkd")
    # Emulation is slow: compiling a hundred AppArmor profiles for desktop programs would take minutes.
    for profile in (root / "etc/apparmor.d").iterdir():
        if profile.is_file():
            profile.unlink()
    idle = ("getty@tty1.service", "serial-getty@ttyS0.service", "apt-daily.timer", "apt-daily-upgrade.timer")
    chroot(root, "systemctl", "mask", *idle)
    subprocess.run(["mkfs.ext4", "-q", "-d", root, disk, "4G"], check=True, stdout=subprocess.DEVNULL)
    return kernel, root / "boot/initrd"
