"""An emulated machine that boots Debian 13. It has no network but SSH from this machine's loopback."""

import shlex
import shutil
import socket
import subprocess
import time
from pathlib import Path

from tests.hosts import image
from tests.integration.shoald import NEWEST, Api

QEMU = "qemu-system-x86_64"
ACCELERATOR = "tcg,thread=single"
"""With a thread for each CPU, QEMU 7.2 and 10.0 sometimes run code that the kernel has patched since (`Oops: int3`)."""
WITHOUT_HARDENING = "mitigations=off init_on_alloc=0 norandmaps"
"""For speed. With random addresses, QEMU translates the same libraries again for each process."""
BOOT_S = 900.0
COMMAND_S = 600.0


class VirtualMachine:
    """`directory` holds the disk, the console's output and the sockets."""

    def __init__(self, directory: Path, memory_mb: int = 2048, cpus: int = 2) -> None:
        self._cpus = cpus
        self._memory_mb = memory_mb
        self._directory = directory
        self._qemu: subprocess.Popen[bytes] | None = None
        self.api = Api(directory / "api.sock", version=NEWEST)
        """Forwarded by SSH."""
        self.https_socket = directory / "https.sock"
        """Forwarded by SSH to the machine's port 443."""

    def install(self, package: Path) -> None:
        """Make the disk. The package is installed in a chroot, as image builders do."""
        root = self._directory / "root"
        image.copy(root)
        shutil.copy(package, root / "root/shoal.deb")
        image.chroot(root, "dpkg", "-i", "/root/shoal.deb")
        subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", self._directory / "key"], check=True)
        image.write(root, "/root/.ssh/authorized_keys", (self._directory / "key.pub").read_text())
        image.write(root, "/etc/hostname", "debian13\n")
        kernel, initrd = image.make_bootable(root, self._directory / "disk")
        shutil.copy(kernel, self._directory / "kernel")
        shutil.copy(initrd, self._directory / "initrd")
        shutil.rmtree(root)

    def power_on(self) -> None:
        """Returns when the boot is complete."""
        with socket.create_server(("127.0.0.1", 0)) as free:
            port = free.getsockname()[1]
        (self._directory / "ssh_config").write_text(
            f"Host vm\nHostName 127.0.0.1\nPort {port}\nUser root\nIdentityFile {self._directory}/key\n"
            f"ControlPath {self._directory}/ssh.sock\nStrictHostKeyChecking no\nUserKnownHostsFile /dev/null\n"
            "BatchMode yes\nLogLevel ERROR\nConnectTimeout 20\nStreamLocalBindUnlink yes\n"
        )
        self._qemu = subprocess.Popen(
            [
                *(QEMU, "-accel", ACCELERATOR, "-cpu", "Nehalem", "-smp", str(self._cpus), "-m", str(self._memory_mb)),
                *("-nodefaults", "-display", "none", "-serial", "file:console", "-no-reboot"),
                *("-kernel", "kernel", "-initrd", "initrd"),
                *("-append", f"root=/dev/vda rw console=ttyS0 quiet panic=1 {WITHOUT_HARDENING}"),
                *("-drive", "file=disk,format=raw,if=virtio,cache=unsafe", "-device", "virtio-rng-pci"),
                *("-nic", f"user,model=virtio-net-pci,restrict=on,hostfwd=tcp:127.0.0.1:{port}-:22"),
            ],
            cwd=self._directory,
            stdin=subprocess.DEVNULL,
        )
        # The master connection stays in the background, and ends with the machine.
        forwards = ("-L", f"{self.api.path}:/run/shoal/shoal.sock", "-L", f"{self.https_socket}:127.0.0.1:443")
        master = [*self._ssh(), "-M", "-f", "-N", *forwards, "vm"]
        deadline = time.monotonic() + BOOT_S
        while subprocess.run(master, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL, check=False).returncode:
            assert self._qemu.poll() is None, self.console()
            assert time.monotonic() < deadline, self.console()
            time.sleep(1)
        self.ask("systemctl is-system-running --wait")

    def reboot(self) -> None:
        assert self._qemu is not None
        self.ask("systemctl reboot")
        self._qemu.wait(BOOT_S)
        self.power_on()

    def power_off(self) -> None:
        """A power loss: the machine's page cache is lost, but every write that has reached its disk stays."""
        if self._qemu is not None:
            self._qemu.kill()
            self._qemu.wait()

    def console(self) -> str:
        return (self._directory / "console").read_text(errors="replace")[-4000:]

    def _ssh(self) -> list[str]:
        return ["ssh", "-F", str(self._directory / "ssh_config")]

    def ask(self, script: str, *, stdin: bytes = b"") -> subprocess.CompletedProcess[bytes]:
        """Run shell commands as root, up to the first that fails."""
        command = [*self._ssh(), "vm", f"set -e; export DOCKER_HOST=unix:///run/shoal/shoal.sock; {script}"]
        return subprocess.run(command, input=stdin, capture_output=True, timeout=COMMAND_S, check=False)

    def run(self, script: str, *, stdin: bytes = b"") -> str:
        """The output of commands that must succeed, stripped."""
        done = self.ask(script, stdin=stdin)
        assert done.returncode == 0, f"{script}: {done.returncode}\n{done.stdout.decode()}{done.stderr.decode()}"
        return done.stdout.decode().strip()

    def write(self, path: str, text: str) -> None:
        self.run(f"install -D -m 644 /dev/stdin {shlex.quote(path)}", stdin=text.encode())
