"""Runs the programs that read or write a volume's files in a sandbox of bubblewrap.

A container controls those files, and another node controls what the programs receive. So they see only the volume and
the installed programs, cannot open devices, and have no network.
"""

from __future__ import annotations

import asyncio
import ctypes
import errno
import os
import sys
import tempfile
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import ExitStack, asynccontextmanager
from functools import cache
from pathlib import Path
from typing import Any

from api.errors import Internal
from base import libc
from worker.engine.runtime import apparmor, seccomp
from worker.volumes import programs

PYTHON = (os.path.realpath(sys.executable), "-I", "-S")
CODE = "/shoal"
"""Has this package as `worker/volumes`."""
READ = ("DAC_OVERRIDE", "SYS_CHROOT")
WRITE = ("DAC_OVERRIDE", "CHOWN", "FOWNER", "FSETID")
"""Capabilities."""

_PROFILE = Path(__file__).with_name("shoal-sandbox.apparmor")
_OTHER_USER = 1000
_SYSTEM = ("/usr", "/bin", "/lib", "/lib64", "/etc/ld.so.cache")
_ALLOW, _ERRNO = 0x7FFF0000, 0x00050000  # actions of libseccomp


@asynccontextmanager
async def running(
    argv: Sequence[str],
    capabilities: Sequence[str],
    *,
    readable: Mapping[str, Path] | None = None,
    writable: Mapping[str, Path] | None = None,
    files: Mapping[str, str | bytes] | None = None,
    pass_fds: Sequence[int] = (),
    **options: Any,
) -> AsyncIterator[programs.Child]:
    """As `programs.running`. Directories and the content of files are given by their paths in the sandbox."""
    program = Path(programs.require(argv[0])).resolve()
    programs.require("bwrap")
    words = await asyncio.to_thread(_with_own_profile) if apparmor.enabled() else []
    words += ["bwrap", "--die-with-parent", "--unshare-pid", "--unshare-net", "--unshare-ipc", "--cap-drop", "ALL"]
    words += [word for name in capabilities for word in ("--cap-add", f"CAP_{name}")]
    words += [*_programs(program), "--dev-bind", os.devnull, os.devnull]
    for option, directories in (("--ro-bind", readable), ("--bind", writable)):
        words += [word for inside, path in (directories or {}).items() for word in (option, str(path), inside)]
    with ExitStack() as stack:
        descriptors = [*pass_fds]

        def passed(content: str | bytes) -> str:
            descriptors.append(programs.memory_file(content))
            stack.callback(os.close, descriptors[-1])
            return str(descriptors[-1])

        for inside, content in (files or {}).items():
            words += ["--file", passed(content), inside]
        words += ["--seccomp", passed(_filter(ioctl="SYS_ADMIN" not in capabilities)), "--remount-ro", "/"]
        async with programs.running([*words, "--", str(program), *argv[1:]], pass_fds=descriptors, **options) as child:
            yield child


def _with_own_profile() -> list[str]:
    """The words before `bwrap`. Ubuntu 25.04 and later confine it with a profile that denies its children every
    capability, also as root. Blocks. Raises Internal."""
    loaded = apparmor.loaded_profiles() or set()
    if "bwrap" not in loaded:
        return []
    if _PROFILE.stem not in loaded:
        apparmor.load(_PROFILE)
    return ["setpriv", f"--apparmor-profile={_PROFILE.stem}", "--"]


async def try_once() -> None:
    """Write a file as a copy would: as root, into another user's directory. Raises ShoalError or OSError."""
    with tempfile.TemporaryDirectory(prefix="shoal-sandbox-") as directory:
        os.chown(directory, _OTHER_USER, _OTHER_USER)
        # Not touch: with Rust coreutils it is a link to one program for all commands, and `running` resolves links.
        write = [*PYTHON, "-c", "import sys; sys.tracebacklimit = 0; open('/volume/file', 'w').close()"]
        async with running(write, WRITE, writable={"/volume": Path(directory)}) as child:
            code, errors = await child.result()
    if code:
        raise Internal(programs.first_lines(errors) or f"exit status {code}")


def _programs(program: Path) -> list[str]:
    words = ["--ro-bind", str(Path(__file__).parent), f"{CODE}/worker/volumes"]
    prefixes = {program.parent.parent, Path(sys.base_prefix).resolve()}
    for path in (*map(Path, _SYSTEM), *(prefix for prefix in prefixes if not prefix.is_relative_to("/usr"))):
        if path.is_symlink() and path.is_dir():
            words += ["--symlink", str(path.readlink()), str(path)]
        elif path.exists() and path != Path("/"):
            words += ["--ro-bind", str(path), str(path)]
    return words


@cache
def _filter(*, ioctl: bool) -> bytes:
    """Only the system calls of a container without capabilities. rsync and the checksum helper have CAP_SYS_ADMIN for
    the extended attributes `trusted.*`, and must not be able to use it for anything else."""
    allowed = {*seccomp.profile(["CAP_SYS_CHROOT"])["syscalls"][0]["names"], "clone", "socket"} - {"ioctl"}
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
                raise Internal(f"failed to build the seccomp filter for copies: {os.strerror(-code)}")
            file.seek(0)
            return file.read()
    finally:
        library.seccomp_release(context)
