"""A sealed copy of the OCI runtime in memory: no container can write to the program behind its creation.

crun and runc protect themselves from containers (CVE-2019-5736) by starting once more from such a copy, at each call.
Started from a sealed copy, they notice the seal and save the second start. Standard library only: the zygote uses this
module.
"""

import fcntl
import os

from base.libc import MFD_ALLOW_SEALING, MFD_CLOEXEC, memfd_create

MFD_EXEC = 0x10
"""Asked for since Linux 6.3, unknown before."""
F_ADD_SEALS = 1033
SEALS = 0x1 | 0x2 | 0x4 | 0x8
"""F_SEAL_SEAL, F_SEAL_SHRINK, F_SEAL_GROW and F_SEAL_WRITE: the very set the runtimes look for."""
ELF = b"\x7fELF"


def copy(program: str) -> str:
    """A path that executes a sealed copy of `program` (a path, or a name on PATH) in this process and its children.
    `program` itself if a copy is impossible: the program is missing or a script, or the kernel has no such files."""
    try:
        with open(_find_executable(program), "rb") as file:
            content = file.read()
        if not content.startswith(ELF):
            return program
        fd = _memory_file(os.path.basename(program))
        with open(fd, "wb", closefd=False) as target:
            target.write(content)
        fcntl.fcntl(fd, F_ADD_SEALS, SEALS)
    except OSError:
        return program
    return f"/proc/self/fd/{fd}"


def _find_executable(program: str) -> str:
    if "/" in program:
        return program
    paths = [os.path.join(directory, program) for directory in os.get_exec_path()]
    return next((path for path in paths if os.access(path, os.X_OK)), program)


def _memory_file(name: str) -> int:
    flags = MFD_ALLOW_SEALING | MFD_CLOEXEC
    try:
        return memfd_create(name, flags | MFD_EXEC)
    except OSError:
        return memfd_create(name, flags)
