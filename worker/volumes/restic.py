"""A restic repository, through the restic program."""

from __future__ import annotations

import asyncio
import os
import socket
from collections.abc import Mapping, Sequence
from contextlib import ExitStack
from datetime import UTC, datetime
from pathlib import Path, PurePosixPath
from typing import TypeVar

import msgspec

from api.errors import Internal, InvalidArgument, Upstream
from api.types.volumeorders import Repository
from api.types.volumepeers import Snapshot
from api.wire import backups
from base.clock import NS, parse_time
from worker.engine.files import pathcalls
from worker.volumes import programs

T = TypeVar("T")

TAG = "shoal"
LOCK_WAIT_S = 35 * 60
"""restic takes another host's lock for stale after 30 minutes."""
LOCK_RETRY_S = 5.0
OPEN_S = 120.0
"""restic retries an unreachable repository for a long time."""
_LOCKED = "repository is already locked"
_MISSING = "Is there a repository at the following location?"
_NO_SESSION = "unable to start the sftp session"
_PROXIES = ("HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY", "http_proxy", "https_proxy", "no_proxy")


class _Snapshot(msgspec.Struct):
    id: str
    time: str
    hostname: str = ""
    paths: list[str] = []


class _Summary(msgspec.Struct):
    snapshot_id: str = ""
    total_size: int = 0


class Restic:
    def __init__(self, repository: Repository, cache: Path) -> None:
        """Raises InvalidArgument for an invalid location or invalid credentials, NotSupported without restic."""
        backups.check_location(repository.location)
        programs.require("restic")
        self._location = repository.location
        self._credentials = backups.parse_credentials(repository.credentials)
        self._cache = cache

    async def open(self, *, create: bool = False) -> None:
        """Raises Upstream with restic's reason."""
        # A directory is never created: its file system may just not be mounted.
        if self._location.startswith("/") and not await pathcalls.run(self._location, Path(self._location).is_dir):
            raise InvalidArgument(f"backup directory {self._location} does not exist on node {socket.gethostname()}")
        try:
            async with asyncio.timeout(OPEN_S):
                code, _, errors = await self._attempt(["cat", "config", "--no-lock"], None)
                if code and create and _MISSING in errors:
                    code, _, errors = await self._attempt(["init"], None)
        except TimeoutError:
            raise Upstream(f"backup repository {self._location} did not respond in {OPEN_S:g} s") from None
        if code:
            # restic often exits before it has passed on ssh's own reason.
            hint = f". Check the host, the key and {backups.KNOWN_HOSTS}" if _NO_SESSION in errors else ""
            reason = programs.first_lines("\n".join(line for line in errors.splitlines() if "@@@" not in line))
            raise Upstream(f"failed to open backup repository {self._location}: {reason}{hint}")

    async def back_up(self, directory: Path, volumes: Sequence[str], name: str, owner: str, taken_at: int) -> str:
        """Each volume becomes a top-level directory of the snapshot. Returns its ID."""
        time = f"{datetime.fromtimestamp(taken_at // NS, UTC):%Y-%m-%d %H:%M:%S}"
        options = ["--json", "--quiet", f"--host={name}", f"--tag={_tags(owner)}", f"--time={time}"]
        data = await self._run(["backup", *options, "--", *volumes], directory)
        summary = _decoded(data.strip().rpartition(b"\n")[2], _Summary)
        if not summary.snapshot_id:
            raise Internal("restic did not report a snapshot")
        return summary.snapshot_id[:8]

    async def forget(self, name: str, owner: str, keep: Mapping[str, int]) -> None:
        """Only this owner's snapshots: a new swarm with empty volumes must not displace those that it needs."""
        if keep:
            rules = [f"--keep-{unit}={count}" for unit, count in keep.items() if unit in backups.RETENTION_UNITS]
            selection = ["--group-by=host", f"--host={name}", f"--tag={_tags(owner)}"]
            await self._run(["forget", "--quiet", "--prune", *selection, *rules])

    async def snapshots(self) -> list[Snapshot]:
        """Oldest first."""
        found = _decoded(await self._run(["snapshots", "--json", "--no-lock", f"--tag={TAG}"]), list[_Snapshot])
        snapshots = [
            Snapshot(
                id=each.id[:8],
                name=each.hostname,
                time=parse_time(each.time),
                volumes=sorted(PurePosixPath(path).name for path in each.paths),
            )
            for each in found
        ]
        return sorted(snapshots, key=lambda each: each.time)

    async def size(self, snapshot: str) -> int:
        return _decoded(await self._run(["stats", "--json", "--no-lock", "--", snapshot]), _Summary).total_size

    async def restore(self, snapshot: str, volumes: Sequence[str], directory: Path) -> None:
        selected = [f"--include=/{name}" for name in volumes]
        code, _, errors = await self._waiting(
            ["restore", "--quiet", "--target=.", *selected, "--", snapshot], directory
        )
        if code or "ignoring error" in errors:  # old releases of restic exit with 0 then
            raise Upstream(f"restic restore failed: {programs.first_lines(errors)}")

    async def _run(self, words: Sequence[str], directory: Path | None = None) -> bytes:
        code, data, errors = await self._waiting(words, directory)
        if code:
            raise Upstream(f"restic {words[0]} failed: {programs.first_lines(errors) or f'exit code {code}'}")
        return data

    async def _waiting(self, words: Sequence[str], directory: Path | None) -> tuple[int, bytes, str]:
        loop = asyncio.get_running_loop()
        deadline, pause_s = loop.time() + LOCK_WAIT_S, 0.0
        while True:
            code, data, errors = await self._attempt(words, directory)
            if not code or _LOCKED not in errors or loop.time() > deadline:
                return code, data, errors
            await asyncio.sleep(pause_s)
            await self._attempt(["unlock"], None)  # removes only stale locks
            pause_s = LOCK_RETRY_S

    async def _attempt(self, words: Sequence[str], directory: Path | None) -> tuple[int, bytes, str]:
        environment = {name: os.environ[name] for name in _PROXIES if name in os.environ}
        environment |= self._credentials.variables
        environment |= {"RESTIC_REPOSITORY": self._location, "RESTIC_CACHE_DIR": str(self._cache), "TZ": "UTC"}
        with ExitStack() as files:
            argv = ["restic", "--cleanup-cache", *self._options(files), *words]
            return await programs.output(argv, environment, cwd=directory or "/")

    def _options(self, files: ExitStack) -> list[str]:
        def path_of(content: str) -> str:
            descriptor = programs.memory_file(content)
            files.callback(os.close, descriptor)
            return f"/proc/{os.getpid()}/fd/{descriptor}"

        credentials, options = self._credentials, []
        if credentials.certificates:
            options.append(f"--cacert={path_of(credentials.certificates)}")
        if (destination := backups.ssh_destination(self._location)) is not None:
            programs.require("ssh")
            ssh = ["ssh", "-oBatchMode=yes", "-oConnectTimeout=20", "-oServerAliveInterval=15", f"-p{destination[1]}"]
            if credentials.ssh_key:
                ssh += ["-oIdentitiesOnly=yes", f"-i{path_of(credentials.ssh_key)}"]
            if credentials.known_hosts:
                ssh += ["-oStrictHostKeyChecking=yes", f"-oUserKnownHostsFile={path_of(credentials.known_hosts)}"]
            options.append(f"--option=sftp.command={' '.join(ssh)} -s {destination[0]} sftp")
        return options


def _tags(owner: str) -> str:
    return f"{TAG},owner={owner}"


def _decoded(data: bytes, kind: type[T]) -> T:
    try:
        return msgspec.json.decode(b"[]" if data.strip() == b"null" else data, type=kind)
    except msgspec.DecodeError as error:
        raise Internal(f"unexpected output of restic: {error}") from None
