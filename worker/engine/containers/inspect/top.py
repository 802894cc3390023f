"""GET /containers/{id}/top: the container's processes in the form of `ps`.

The system's own ps runs, with a pid column added if the arguments hide it, and its lines are narrowed to the
container's pids. Without a ps, the default columns are read from /proc.
"""

import asyncio
import os
import pwd
import shutil
import time
from collections.abc import Collection, Sequence
from pathlib import Path

from api.errors import InvalidArgument
from api.types.container import TopResponse
from base.asyncprograms import communicate
from base.programs import ProgramError
from worker.engine.containers.deps import Deps
from worker.engine.containers.states import not_running_error

DEFAULT_ARGS = "-ef"
TITLES = ["UID", "PID", "PPID", "C", "STIME", "TTY", "TIME", "CMD"]
PS_TIMEOUT_S = 10
BEGIN_S = 1.0
_DAY_S = 86400
_ARG_START = 45
"""Where stat has the place of the command line in memory, counted from the state (proc(5))."""


class Top:
    def __init__(self, deps: Deps) -> None:
        self._deps = deps

    async def top(self, ref: str, ps_args: str = "") -> TopResponse:
        """Raises Conflict for a stopped container, InvalidArgument for arguments refused by ps."""
        container = self._deps.store.get(ref)
        if not container.running:
            raise not_running_error(container.id)
        pids = await self._list_pids(container.id)
        arguments = ps_args.split() or [DEFAULT_ARGS]
        if "\0" in ps_args:
            raise InvalidArgument("ps_args: a NUL can't be an argument's")
        binary = shutil.which("ps")
        if arguments == [DEFAULT_ARGS] or binary is None:
            if arguments != [DEFAULT_ARGS]:
                raise InvalidArgument(f"ps_args: only {DEFAULT_ARGS} works on this host, which has no ps")
            response = await self._deps.disk.run(from_proc, pids)
        else:
            response = parse_ps(await _ps_of(binary, arguments, pids), pids)
        self._deps.events.publish("container", "top", container.id, container.attributes())
        return response

    async def _list_pids(self, container_id: str) -> list[int]:
        """The container's processes. Processes of the runtime are waited for until they have become the user's
        programs."""
        deadline = time.monotonic() + BEGIN_S
        while True:
            pids = await self._deps.runtime.pids(container_id)
            if time.monotonic() > deadline or not any(is_starting(pid, container_id) for pid in pids):
                return pids
            await asyncio.sleep(0.002)


def is_starting(pid: int, container_id: str, proc: Path = Path("/proc")) -> bool:
    """Whether a process has yet to become the user's program. Until then the process has the command line of an OCI
    runtime at work on this container, and for an instant none: the kernel has not set the program's."""
    try:
        words = (proc / str(pid) / "cmdline").read_bytes().split(b"\0")
        if words != [b""]:
            return b"--root" in words and container_id.encode() in words
        fields = (proc / str(pid) / "stat").read_bytes().rpartition(b")")[2].split()
    except OSError:
        return False
    return fields[0] != b"Z" and fields[_ARG_START] == b"0"


async def _ps_of(binary: str, arguments: Sequence[str], pids: Sequence[int]) -> str:
    """The output of ps for these processes. Some arguments can't stand beside a list of processes: then ps lists
    all."""
    try:
        return await _run_ps(binary, [*arguments, f"-q{','.join(map(str, pids))}"])
    except InvalidArgument:
        return await _run_ps(binary, arguments)


async def _run_ps(binary: str, arguments: Sequence[str]) -> str:
    process = await asyncio.create_subprocess_exec(
        binary,
        *arguments,
        stdin=asyncio.subprocess.DEVNULL,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.PIPE,
        env={"PATH": os.environ.get("PATH", ""), "LC_ALL": "C", "COLUMNS": "4096"},
    )
    try:
        output, errors = await communicate(process, "ps", PS_TIMEOUT_S)
    except ProgramError as error:
        raise InvalidArgument(str(error)) from None
    if process.returncode != 0:
        first = errors.decode(errors="replace").strip().partition("\n")[0]
        raise InvalidArgument(f"ps: {first or f'exit status {process.returncode}'}")
    return output.decode(errors="replace")


def parse_ps(output: str, pids: Collection[int]) -> TopResponse:
    """The lines of these pids, each with the lines of its threads, which have `-` for a pid; the last column takes the
    rest of its line. Raises InvalidArgument without PID."""
    lines = output.splitlines()
    titles = lines[0].split() if lines else []
    if "PID" not in titles:
        raise InvalidArgument("Couldn't find PID field in ps output")
    column = titles.index("PID")
    rows, wanted = [], False
    for line in lines[1:]:
        fields = line.split(None, len(titles) - 1)
        if len(fields) < len(titles):
            continue
        if fields[column] != "-":
            wanted = fields[column].isdecimal() and int(fields[column]) in pids
        if wanted:
            rows.append([field.strip() for field in fields])
    return TopResponse(titles=titles, processes=rows)


def from_proc(pids: Sequence[int], proc: Path = Path("/proc")) -> TopResponse:
    """The columns of `ps -ef`, without running ps."""
    ticks = os.sysconf("SC_CLK_TCK")
    boot = time.time() - float((proc / "uptime").read_text().split()[0])
    rows = []
    for pid in sorted(pids):
        try:
            rows.append(_read_row(proc / str(pid), ticks, boot))
        except FileNotFoundError, ProcessLookupError:
            continue  # the process ended meanwhile
    return TopResponse(titles=list(TITLES), processes=rows)


def _read_row(directory: Path, ticks: int, boot: float) -> list[str]:
    text = (directory / "stat").read_text(errors="replace")
    comm, _, rest = text.partition("(")[2].rpartition(")")
    fields = rest.split()
    used_s = (int(fields[11]) + int(fields[12])) / ticks
    started = boot + int(fields[19]) / ticks
    age_s = max(time.time() - started, 0.0)
    command = (directory / "cmdline").read_bytes().replace(b"\0", b" ").decode(errors="replace").strip()
    stamp = "%H:%M" if age_s < _DAY_S else "%b%d"
    uid = directory.stat().st_uid
    return [
        _user_name(uid),
        directory.name,
        fields[1],
        str(int(100 * used_s / age_s) if age_s else 0),
        time.strftime(stamp, time.localtime(started)),
        _tty_name(int(fields[4])),
        time.strftime("%H:%M:%S", time.gmtime(used_s)),
        command or f"[{comm}]",
    ]


def _user_name(uid: int) -> str:
    try:
        return pwd.getpwuid(uid).pw_name
    except KeyError:
        return str(uid)


def _tty_name(device: int) -> str:
    """The terminal's name. As with ps, a terminal of the container has a name if the host has a terminal of the same
    number."""
    major, minor = os.major(device), os.minor(device)
    name = f"pts/{minor + (major - 136) * 256}" if 136 <= major <= 143 else f"tty{minor}" if major == 4 else "?"
    return name if os.path.exists(f"/dev/{name}") else "?"
