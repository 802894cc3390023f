"""The command line of a sandbox of bubblewrap, for programs that handle files which others control.

A program in it sees only the installed programs and the directories that it is given, cannot open devices, and has
only the system calls of a container without capabilities.
"""

import asyncio
import ctypes
import errno
import os
import signal
import sys
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import ExitStack, asynccontextmanager
from functools import cache
from pathlib import Path
from typing import Final, NamedTuple

import msgspec

from api.errors import Internal
from base import decoding, libc
from worker.engine.runtime import apparmor, seccomp

KILLED: Final = (-signal.SIGKILL, 128 + signal.SIGKILL)
"""Exit codes. bubblewrap passes its child's signal on as a shell does."""
_PROFILE: Final = Path(__file__).with_name("shoal-sandbox.apparmor")
_SYSTEM: Final = ("/usr", "/bin", "/lib", "/lib64", "/etc/ld.so.cache")
_PREFIX_PARTS: Final = ("bin", "lib", "lib64", "libexec", "usr", "share/git-core", "ssl/cacert.pem")
"""What a program outside /usr gets of the prefix that it is installed in. The prefix itself may be a home directory.
It has a `usr` if packages were unpacked there."""
_CERTIFICATES: Final = Path("/etc/ssl/certs")
_USER_FILES: Final = ("/etc/passwd", "/etc/group", "/etc/nsswitch.conf")
_NETWORK_FILES: Final = (
    *("/etc/resolv.conf", "/etc/hosts", "/etc/host.conf", "/etc/gai.conf", "/etc/services", "/etc/protocols"),
    *("/run/systemd/resolve", "/run/avahi-daemon", "/run/nscd"),
    *("/etc/ssl/certs", "/etc/ssl/cert.pem", "/etc/ssl/openssl.cnf", "/etc/ssl/ca-bundle.pem", "/etc/ca-certificates"),
    *("/etc/pki/ca-trust", "/etc/pki/tls/certs", "/etc/pki/tls/cert.pem", "/etc/pki/tls/openssl.cnf"),
    *("/var/lib/ca-certificates", "/etc/crypto-policies", "/etc/gnutls", "/etc/alternatives"),
)
"""What resolves names and verifies servers, on all distributions. The directories of private keys are not in it."""
_CALLS_ON_OTHER_PROCESSES: Final = frozenset({"ptrace", "process_vm_readv", "process_vm_writev", "pidfd_getfd"})
_ALLOW, _ERRNO = 0x7FFF0000, 0x00050000  # actions of libseccomp


class Sandbox(msgspec.Struct, frozen=True):
    """What a program gets. Directories and the content of files are given by their paths in the sandbox."""

    capabilities: Sequence[str] = ()
    readable: Mapping[str, Path] = {}
    writable: Mapping[str, Path] = {}
    files: Mapping[str, str | bytes] = {}
    host_files: Sequence[str] = ()
    """Readable at their own paths, if the host has them."""
    knows_users: bool = False
    has_network: bool = False
    """The host's, with its settings for names and certificates."""
    shares_processes: bool = False
    """The program has the host's process IDs, and gets SIGINT instead of SIGKILL when its parent ends."""


class Command(NamedTuple):
    argv: list[str]
    descriptors: list[int]
    """The child has to inherit them."""
    info: int
    """A file to which bubblewrap writes the ID of its child."""

    def find_child(self) -> int | None:
        """Return the ID of the first process in the sandbox, or None before it exists."""
        try:
            return decoding.from_json(os.pread(self.info, 4096, 0), _Info).child_pid
        except msgspec.DecodeError:
            return None


class _Info(msgspec.Struct, rename="kebab"):
    child_pid: int


@asynccontextmanager
async def sandbox_command(program: str, arguments: Sequence[str], sandbox: Sandbox) -> AsyncIterator[Command]:
    """Provide the command that runs the program at this path in a sandbox. It keeps the working directory that it is
    started in, if the sandbox has that path. Raises Internal."""
    real_program = Path(program).resolve()
    words = await asyncio.to_thread(_with_own_profile) if apparmor.is_enabled() else []
    words += ["bwrap", "--unshare-ipc", "--cap-drop", "ALL"]
    words += [word for name in sandbox.capabilities for word in ("--cap-add", f"CAP_{name}")]
    if not sandbox.has_network:
        words.append("--unshare-net")
    launcher = []
    if sandbox.shares_processes:
        launcher = ["setpriv", "--pdeathsig", "INT", "--"]
    else:
        words += ["--die-with-parent", "--unshare-pid"]
    words += _mount_arguments(real_program, sandbox)
    with ExitStack() as stack:
        descriptors: list[int] = []

        def pass_file(content: str | bytes) -> str:
            descriptors.append(memory_file(content))
            stack.callback(os.close, descriptors[-1])
            return str(descriptors[-1])

        words += ["--info-fd", pass_file(b"")]
        for inside, content in sandbox.files.items():
            words += ["--file", pass_file(content), inside]
        words += [
            "--seccomp",
            pass_file(_seccomp_filter(ioctl="SYS_ADMIN" not in sandbox.capabilities)),
            "--remount-ro",
            "/",
        ]
        yield Command([*words, "--", *launcher, str(real_program), *arguments], descriptors, info=descriptors[0])


def memory_file(content: str | bytes) -> int:
    """Return a descriptor of a private file that is never on a disk. The caller closes it."""
    descriptor = libc.memfd_create("shoal")
    os.fchmod(descriptor, 0o600)
    with open(descriptor, "wb", closefd=False) as file:
        file.write(content.encode() if isinstance(content, str) else content)
        file.seek(0)
    return descriptor


def _with_own_profile() -> list[str]:
    """The words before `bwrap`. Ubuntu 25.04 and later confine it with a profile that denies its children every
    capability, also as root. Blocks. Raises Internal."""
    loaded = apparmor.loaded_profiles() or set()
    if "bwrap" not in loaded:
        return []
    if _PROFILE.stem not in loaded:
        apparmor.load(_PROFILE)
    return ["setpriv", f"--apparmor-profile={_PROFILE.stem}", "--"]


def _mount_arguments(program: Path, sandbox: Sandbox) -> list[str]:
    words = [*_program_arguments(program), "--dev-bind", os.devnull, os.devnull]
    host_files = [*sandbox.host_files]
    if sandbox.knows_users:
        host_files += _USER_FILES
    if sandbox.has_network:
        host_files += [*_NETWORK_FILES, *_find_linked_certificates()]
        words += ["--dev-bind", "/dev/urandom", "/dev/urandom"]
    words += [word for path in host_files for word in ("--ro-bind-try", path, path)]
    binds = [(inside, "--ro-bind", path) for inside, path in sandbox.readable.items()]
    binds += [(inside, "--bind", path) for inside, path in sandbox.writable.items()]
    # Sorted, so that no directory hides one that is below it.
    return words + [word for inside, option, path in sorted(binds) for word in (option, str(path), inside)]


def _find_linked_certificates() -> list[str]:
    """Return the certificates that an administrator has linked into the system's directory from elsewhere."""
    if not _CERTIFICATES.is_dir():
        return []
    links = [entry for entry in _CERTIFICATES.iterdir() if entry.is_symlink()]
    targets = {os.path.normpath(_CERTIFICATES / link.readlink()) for link in links}
    present = tuple(f"{directory}/" for directory in (*_SYSTEM, *_NETWORK_FILES))
    return sorted(target for target in targets if not target.startswith(present) and os.path.isfile(target))


def _program_arguments(program: Path) -> list[str]:
    prefixes = {program.parent.parent, Path(sys.base_prefix).resolve()}
    paths = {Path(path) for path in _SYSTEM}
    paths |= {prefix / part for prefix in prefixes if not prefix.is_relative_to("/usr") for part in _PREFIX_PARTS}
    if paths.isdisjoint(program.parents):
        paths.add(program)
    words = []
    for path in sorted(paths):
        if path.is_symlink() and path.is_dir():
            words += ["--symlink", str(path.readlink()), str(path)]
        elif path.exists():
            words += ["--ro-bind", str(path), str(path)]
    return words


@cache
def _seccomp_filter(*, ioctl: bool) -> bytes:
    """Only the system calls of a container without capabilities. Programs that copy volumes have CAP_SYS_ADMIN for
    the extended attributes `trusted.*`, and must not be able to use it for anything else."""
    allowed = {*seccomp.build_profile(["CAP_SYS_CHROOT"])["syscalls"][0]["names"], "clone", "socket"}
    allowed -= {"ioctl", *_CALLS_ON_OTHER_PROCESSES}
    library = ctypes.CDLL("libseccomp.so.2")
    library.seccomp_init.restype = ctypes.c_void_p
    context = ctypes.c_void_p(library.seccomp_init(ctypes.c_uint32(_ERRNO | errno.ENOSYS)))
    rules = dict.fromkeys(allowed, _ALLOW) | {"ioctl": _ALLOW if ioctl else _ERRNO | errno.ENOTTY}
    try:
        with open(libc.memfd_create("seccomp"), "w+b") as file:
            for name, action in rules.items():
                if (number := library.seccomp_syscall_resolve_name(name.encode())) >= 0:
                    library.seccomp_rule_add_array(context, ctypes.c_uint32(action), number, 0, None)
            if code := library.seccomp_export_bpf(context, file.fileno()):
                raise Internal(f"failed to build the seccomp filter of the sandbox: {os.strerror(-code)}")
            file.seek(0)
            return file.read()
    finally:
        library.seccomp_release(context)
