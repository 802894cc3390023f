"""A restic repository, through the restic program."""

import asyncio
import functools
import logging
import os
import re
import socket
from collections import deque
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import AsyncExitStack
from datetime import UTC, datetime
from pathlib import Path, PurePosixPath

import msgspec

from api.errors import Forbidden, Internal, InvalidArgument, ShoalError, Upstream
from api.rules.volumes import backups
from api.types.volumeorders import Repository
from api.types.volumepeers import Snapshot
from base import decoding
from base.clock import NS, parse_time
from base.programs import quote_last_line
from base.supervise import run_alongside
from base.text import parse_whole_number
from worker.engine.files import pathcalls
from worker.engine.reserve.usage import host_memory
from worker.engine.runtime import bubblewrap
from worker.volumes import localrepository, programs, quickkeys, sftp, watchdog
from worker.volumes.sandbox import CODE

log = logging.getLogger(__name__)


TAG = "shoal"
SITE_TAG = "shoal-site"
"""In place of `TAG`, on the snapshots of the site's state."""
FAILED = "-failed"
"""Is appended to the first tag of a failed backup's snapshot. Retention, and earlier releases, then pass it by."""
DEFAULT = "default"
"""A further tag of the snapshots that no label has asked for. The site's retention selects by it."""
EXTRA = ".extra"
"""Is appended to the tag `data` of an extra snapshot. restic selects only by the tags that a snapshot has, so a further
tag would not keep it out of the others' retention."""
EXTRA_KEPT = "7d"
"""No number of further backups removes an extra snapshot before this age."""
DAMAGED = "damaged"
"""A further tag of the failed snapshots that need a damaged file."""
SEARCHED_AT_ONCE = 10
"""Snapshots. restic prints a line for each of their files that is affected."""
LOCK_EXPIRY_S = 30 * 60
"""restic takes any lock for stale after this time."""
LOCK_WAIT_S = 35 * 60
LOCK_RETRY_S = 5.0
LOCKING_S = 30.0
OPEN_S = 120.0
"""restic retries an unreachable repository for a long time."""
REFUSALS_MAX = 2
"""From 0.18 on, restic also retries a wrong key or a missing bucket for 15 minutes. Earlier releases exit at once."""
_RETRY = re.compile(r"returned error, retrying after \S+: (.*)")
_REFUSAL = re.compile(
    r"access key|signature (?:we calculated|does not match)|invalid signature|(?:provided|security) token"
    r"|access denied|401 unauthorized|403 forbidden|bucket (?:does not exist|not found)|x509: ",
    re.IGNORECASE,
)
"""The reasons that no retry changes. Any other may pass, so restic goes on until `OPEN_S`."""
_DIGEST = "sha256."
_ORIGIN = "origin."
_SINGLE_FILE = "single-file."
_BAD_PACK = "bad-pack="
"""Begins the tags of a damaged snapshot that name the files which the check has found."""
_LOCKED = "repository is already locked"
_DAMAGED = re.compile(
    r"(?:pack|blob) ID does not match|unexpected (?:pack id|file size)|pack \w+: does not exist"
    r"|ciphertext verification failed|invalid data returned|not found in (?:index|repository)",
    re.IGNORECASE,
)
"""restic also says "repository contains errors" if it could not download a file. These reasons show damage."""
_PACK = re.compile(r"\bpack (?:ID does not match, want )?([0-9a-f]{8,64})", re.IGNORECASE)
_PACKS_MAX = 1000
_CHECK_OUTPUT_BYTES = 64 << 20
"""A check prints a line for each faulty data file, and any of its lines may show damage."""
REPAIR = "run restic repair index (before restic 0.16, rebuild-index), and back up again"
"""restic stores nothing that its index has. This removes lost files from it, so their content is stored again."""
_MISSING = "Is there a repository at the following location?"
_ABSENT = re.compile(
    r"no such file or directory|(?:file|repository|specified key|specified bucket) does not exist"
    r"|(?:404|key|bucket) not found",
    re.IGNORECASE,
)
"""restic also prints `_MISSING` for a wrong key and for a server that is down. These reasons mean what it says."""
_WRONG_PASSWORD = "wrong password or no key found"
_NO_SESSION = "unable to start the sftp session"
_READING = ("cat", "dump", "restore", "snapshots", "stats")
"""The commands that write nothing to a repository, if they take no lock."""
_WITHOUT_DATA_FILES = ("cat", "init", "snapshots", "tag", "unlock")
"""The commands that read no file below `data`, as they are used here."""
_CAPABILITIES = {
    "backup": ("DAC_OVERRIDE", "FOWNER", "SYS_ADMIN"),
    "restore": ("DAC_OVERRIDE", "CHOWN", "FOWNER", "FSETID", "MKNOD", "SETFCAP", "SYS_ADMIN"),
}
"""By command. CAP_SYS_ADMIN is for the extended attributes `trusted.*`."""
_CERTIFICATES = "/shoal-ca.pem"
_PROXIES = ("HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY", "http_proxy", "https_proxy", "no_proxy")


class ListedSnapshot(msgspec.Struct):
    id: str
    time: str
    hostname: str = ""
    paths: list[str] = []
    tags: list[str] = []
    original: str = ""
    """Its first ID, if its tags were changed."""


class _Match(msgspec.Struct):
    snapshot: str = ""


class _Config(msgspec.Struct):
    id: str


class _Lock(msgspec.Struct):
    time: str
    hostname: str = ""
    pid: int = 0


class Summary(msgspec.Struct):
    snapshot_id: str = ""
    total_size: int = 0
    total_files_processed: int = 0


class Locked(Upstream):
    """Another restic has a lock in the repository, or has left one."""


class Damaged(Upstream):
    """A check has found files that are missing or have changed."""

    packs: Sequence[str] = ()
    """The IDs of those data files, as far as restic has named them."""


class _Refused(Upstream):
    """restic was ended, because the server has refused its request again."""


class Restic:
    def __init__(
        self, repository: Repository, cache: Path, waiting: Callable[[str], Awaitable[None]] | None = None
    ) -> None:
        """Raises InvalidArgument for an invalid location or invalid credentials, NotSupported without restic.

        `waiting`: gets the description of a lock that holds up a command, and an empty text afterwards.
        """
        backups.check_location(repository.location)
        backups.refuse_misread_password(repository.location)
        programs.require("restic")
        self._location = repository.location
        self._read_only = repository.read_only
        self._credentials = backups.parse_credentials(repository.credentials)
        self._other_credentials = backups.other_readings(repository.credentials)
        self._cache = cache
        self._show = waiting
        self._unprunable = ""
        """Why no snapshot can be removed, as the check after this object's last backup has found."""

    async def open(self) -> None:
        """Raises Upstream with restic's reason."""
        if await self.find() is None:
            raise Upstream(f"failed to open backup repository {self._location}: there is no repository")

    async def find(self, *, expected: bool = True) -> str | None:
        """The ID of the repository; None if there is none. Raises Upstream with restic's reason.

        Unless a repository is `expected`, an unknown reason counts as its absence: servers have their own words for
        that, and `create` fails with the reason if it was another one.
        """
        # A directory is never created: its file system may just not be mounted.
        if self._location.startswith("/") and not await pathcalls.run(self._location, Path(self._location).is_dir):
            raise InvalidArgument(f"backup directory {self._location} does not exist on node {socket.gethostname()}")
        try:
            code, data, errors = await self._run_with_timeout(["cat", "config", "--no-lock"])
        except _Refused as refusal:
            if expected and not _ABSENT.search(refusal.message):
                raise
            return None
        if code and _WRONG_PASSWORD in errors and self._other_credentials:
            self._credentials = self._other_credentials.pop(0)
            return await self.find(expected=expected)
        reason, asks, _ = errors.partition(_MISSING)
        if code and (not asks or (expected and not _ABSENT.search(reason))):
            raise self._open_error(errors)
        return None if code else decoded_output(data, _Config).id

    async def create(self) -> str:
        """Returns the ID of the new repository."""
        code, _, errors = await self._run_with_timeout(["init"])
        if code or (repository_id := await self.find()) is None:
            raise self._open_error(errors)
        return repository_id

    async def _run_with_timeout(self, words: Sequence[str]) -> tuple[int, bytes, str]:
        """For the commands that open a repository. Raises _Refused if restic retries in vain, and Upstream."""
        said: deque[str] = deque([""], maxlen=1)
        refusals: list[str] = []

        def listen(line: str) -> None:
            said.append(line)
            if (retry := _RETRY.search(line)) and _REFUSAL.search(retry[1]):
                refusals.append(retry[1])
                if len(refusals) >= REFUSALS_MAX and not limit.expired():
                    limit.reschedule(0)

        try:
            async with asyncio.timeout(OPEN_S) as limit:
                with programs.listening(listen):
                    return await self._run_once(words, None)
        except TimeoutError:
            if len(refusals) >= REFUSALS_MAX:
                raise _Refused(self._open_error(refusals[-1]).message) from None
            raise Upstream(
                f"backup repository {self._location} did not respond in {OPEN_S:g} s{quote_last_line(said[-1])}"
            ) from None

    def _open_error(self, errors: str) -> Upstream:
        hint = f". Check the host, the key and {backups.KNOWN_HOSTS}" if _NO_SESSION in errors else ""
        lines = errors.partition(_MISSING)[0].splitlines()
        reason = programs.first_lines("\n".join(line for line in lines if "@@@" not in line))
        return Upstream(f"failed to open backup repository {self._location}: {reason}{hint}")

    async def back_up(self, directory: Path, contents: Snapshot) -> str:
        """Each volume becomes a top-level directory of the snapshot. Returns its ID.

        `--force` reads every file: otherwise restic takes the content of the last snapshot where the attributes match.
        """
        # With the fraction, because restores and the retention know the newest snapshot only by its time.
        seconds, fraction = divmod(contents.time, NS)
        time = f"{datetime.fromtimestamp(seconds, UTC):%Y-%m-%d %H:%M:%S}.{fraction:09d}"
        facts = {"node": contents.node.replace(",", "-"), "files": contents.files, "size": contents.size}
        facts |= {f"{_DIGEST}{name}": digest for name, digest in contents.digests.items()}
        facts |= {f"{_ORIGIN}{name}": origin for name, origin in contents.origins.items()}
        facts |= {f"{_SINGLE_FILE}{name}": "true" for name in contents.single_files}
        tags = ",".join([_format_tags(contents), *(f"{name}={value}" for name, value in facts.items())])
        options = ["--json", "--quiet", "--force", f"--host={contents.name}", f"--tag={tags}", f"--time={time}"]
        return await self._make_snapshot(TAG, [*options, "--", *contents.volumes], directory, contents.files)

    async def _make_snapshot(
        self, tag: str, arguments: Sequence[str], directory: Path, files: int | None = None
    ) -> str:
        """Every backup goes through here. A local repository is checked, because a part of it can be unmounted.

        `tag`: that of its kind of snapshots. `files`: how many it must have. Returns its ID.
        """
        is_local = self._location.startswith("/")
        if is_local:
            check_data = functools.partial(localrepository.check_data_is_present, self._location)
            await pathcalls.run_long([self._location, Path(self._location, "data")], check_data)
        data = await self._run_command(["backup", *arguments], directory)
        summary = decoded_output(data.strip().rpartition(b"\n")[2], Summary)
        if not summary.snapshot_id:
            raise Internal("restic did not report a snapshot")
        try:
            if files is not None and summary.total_files_processed != files:
                raise Internal(f"restic stored {summary.total_files_processed} of {files} files")
            # After the backup, because the snapshot may not need a missing file, and is then worth having.
            if is_local:
                await self._check_index()
        except ShoalError as error:
            outcome = await self._mark_as_failed(summary.snapshot_id, tag)
            raise error.reword(f"{outcome}: {error.message}") from None
        return summary.snapshot_id[:8]

    async def _mark_as_failed(self, snapshot: str, tag: str) -> str:
        """The snapshot stays, because it may still restore. Returns what the user must know about it."""
        try:
            await self._run_command(["tag", "--quiet", f"--remove={tag}", f"--add={tag}{FAILED}", snapshot], wait_s=0)
            marked = await self._list(tag)
        except ShoalError as error:
            log.warning("failed to mark a snapshot as failed snapshot=%s error=%s", snapshot[:8], error.message)
            marked = []
        # A snapshot with other tags has another ID.
        for listed in marked:
            if listed.original.startswith(snapshot):
                return f"snapshot {listed.id[:8]} may not restore, and is marked as failed"
        return f"snapshot {snapshot[:8]} may not restore, and could not be marked as failed"

    async def _check_index(self) -> None:
        """Compare the index with the names and sizes of the data files. Raises Damaged, or Upstream for other failures.

        restic stores nothing that its index has, so a new snapshot can depend on any file that the index names.
        Only restic's exit status decides. Its words choose the advice.
        """
        errors, places = "", [Path(self._location), Path(self._location, "data")]
        # A lock would wait for other nodes. Without one, their backups and prunes can fail a check, so it is repeated.
        for _ in range(2):
            # restic would also read the listings of all snapshots, which takes longer with each backup.
            with localrepository.hide_snapshots(self._location, self._cache) as view:
                show_sizes = functools.partial(localrepository.show_sizes_of_linked_files, self._location, view)
                has_links = await pathcalls.run_long(places, show_sizes)
                words = ["check", "--quiet", "--no-lock", "--with-cache", f"--repo={view}"]
                code, _data, output = await self._run_once(words, None)
            if not code:
                reason = f"restic cannot prune the symbolic links below {self._location}/data"
                self._unprunable = reason if has_links else ""
                return
            errors += output
        if damage := programs.first_lines("\n".join(filter(_DAMAGED.search, errors.splitlines())), 1):
            raise Damaged(
                f"the repository is damaged: {damage}. "
                f"If {self._location}/data is a mount point, mount its disk, and copy to it the files that its mount "
                f"point hides. If the file is lost, {REPAIR}"
            )
        raise Upstream(f"restic check failed: {programs.first_lines(errors) or f'exit code {code}'}")

    async def forget(self, like: Snapshot, keep: Mapping[str, int], repack_bytes: int | None = None) -> None:
        """Only snapshots of the same owner and the same volumes: those of empty volumes must not displace the ones with
        data. Raises Locked, and does not wait. `repack_bytes`: how much it may write before it frees space."""
        if keep:
            rules = backups.format_retention_flags(keep)
            if like.is_extra:
                rules.append(f"--keep-within={EXTRA_KEPT}")
            selection = ["--group-by=host", f"--host={like.name}", f"--tag={_format_tags(like)}"]
            rules = [*rules, *([] if repack_bytes is None else [f"--max-repack-size={repack_bytes}"])]
            await self._run_command(["forget", "--quiet", "--prune", *selection, *rules], wait_s=0)

    async def remove_unused_files(self) -> None:
        """Of a local repository: those that an aborted backup has left. It copies no data, so it needs no space."""
        await self._check_index()  # in a damaged repository, such a file may have the only copy of some data
        if not self._unprunable:
            await self._run_command(["prune", "--quiet", "--max-repack-size=0"], wait_s=0)

    async def check(self, share: tuple[int, int] | None = None) -> None:
        """The structure, and the content of one of several shares of the files. Raises Damaged."""
        reading = [f"--read-data-subset={share[0]}/{share[1]}"] if share is not None else []
        try:
            await self._run_command(["check", "--quiet", *reading])
        except Damaged as damage:
            if not damage.packs:
                raise
            try:
                for tag in (TAG, SITE_TAG):
                    unmarked = [listed.id for listed in await self._list(tag) if DAMAGED not in listed.tags]
                    await self.mark_as_damaged(await self._find_users(damage.packs, unmarked), tag, damage.packs)
            except ShoalError as error:  # the damage is the result in any case
                log.warning("failed to mark the damaged snapshots error=%s", error.message)
            raise

    async def mark_if_damaged(self, snapshot: str, tag: str = TAG) -> str:
        """For a new snapshot in a repository with known damage, whose files restic reuses. Returns its ID."""
        try:
            listed = [*await self._list(TAG), *await self._list(SITE_TAG)]
            packs = {name.removeprefix(_BAD_PACK) for one in listed for name in one.tags if name.startswith(_BAD_PACK)}
            new = [one.id for one in listed if packs and one.id.startswith(snapshot)]
            if users := await self._find_users(sorted(packs), new):
                await self.mark_as_damaged(users, tag)
                return next((one.id[:8] for one in await self._list(tag) if one.original in users), snapshot)
        except ShoalError as error:  # as after a repair has removed the files; the next check decides
            log.warning("failed to look for damage snapshot=%s error=%s", snapshot, error.message)
        return snapshot

    async def list_first_ids(self) -> set[str]:
        """The IDs that the snapshots of volumes had before they were marked."""
        return {listed.original[:8] for listed in await self._list(TAG) if listed.original}

    async def _find_users(self, packs: Sequence[str], unmarked: Sequence[str]) -> list[str]:
        """Return those of the snapshots that need one of these data files."""
        users = set()
        for start in range(0, len(unmarked), SEARCHED_AT_ONCE):
            selection = [f"--snapshot={snapshot}" for snapshot in unmarked[start : start + SEARCHED_AT_ONCE]]
            data = await self._run_command(["find", "--json", "--no-lock", "--pack", *selection, "--", *packs])
            users |= {match.snapshot for match in decoded_output(data.strip() or b"[]", list[_Match])}
        return [snapshot for snapshot in unmarked if snapshot in users]

    async def mark_as_damaged(self, snapshots: Sequence[str], tag: str = TAG, packs: Sequence[str] = ()) -> None:
        """They stay, because a repair may bring the file back. They get other IDs."""
        if snapshots:
            added = [tag + FAILED, DAMAGED, *(_BAD_PACK + pack for pack in packs)]
            tags = [f"--remove={tag}", f"--add={','.join(added)}"]
            await self._run_command(["tag", "--quiet", *tags, "--", *snapshots], wait_s=0)

    async def snapshots(self) -> list[Snapshot]:
        """Oldest first."""
        return sorted(map(_to_snapshot, await self._list(TAG)), key=lambda snapshot: snapshot.time)

    async def _list(self, tag: str) -> list[ListedSnapshot]:
        """Also those of failed backups. With two options, restic lists the snapshots that have either tag."""
        data = await self._run_command(["snapshots", "--json", "--no-lock", f"--tag={tag}", f"--tag={tag}{FAILED}"])
        return decoded_output(data, list[ListedSnapshot])

    async def size(self, snapshot: str) -> int:
        return decoded_output(
            await self._run_command(["stats", "--json", "--no-lock", "--", snapshot]), Summary
        ).total_size

    async def restore(self, snapshot: str, volumes: Sequence[str], directory: Path) -> None:
        selected = [f"--include=/{name}" for name in volumes]
        words = ["restore", "--quiet", "--no-lock", "--target=.", *selected, "--", snapshot]
        code, _, errors = await self._run_once(words, directory)
        if code or "ignoring error" in errors:  # old releases of restic exit with 0 then
            kind = Damaged if _DAMAGED.search(errors) else Upstream
            raise kind(f"restic restore failed: {programs.first_lines(errors)}")

    async def _run_command(
        self, words: Sequence[str], directory: Path | None = None, wait_s: float = LOCK_WAIT_S
    ) -> bytes:
        """`wait_s`: for another lock."""
        if words[0] == "forget" and self._unprunable:
            raise Upstream(self._unprunable)
        loop = asyncio.get_running_loop()
        deadline, lock = loop.time() + wait_s, ""
        code, data, errors = await self._run_once(words, directory)
        while code and _LOCKED in errors:
            if lock and loop.time() > deadline:
                raise Locked(lock)
            await asyncio.sleep(LOCK_RETRY_S if lock else 0)
            lock = _lock_in(errors)
            if wait_s and self._show is not None:
                await self._show(lock)
            await self._remove_stale_locks()
            async with run_alongside(self._note_lock_acquired_after(wait_s)):
                code, data, errors = await self._run_once(words, directory)
        if code and words[0] == "check" and _DAMAGED.search(errors):
            damage = Damaged(f"the repository is damaged: {programs.first_lines(errors)}")
            damage.packs = _list_damaged_packs(errors)
            raise damage
        if code:
            raise Upstream(f"restic {words[0]} failed: {programs.first_lines(errors) or f'exit code {code}'}")
        return data

    async def _remove_stale_locks(self) -> None:
        """restic tests a recent lock of this host by sending SIGHUP to its process. After a power loss, another program
        can have that ID, and the signal would end it. Such a lock has to expire first."""
        code, names, _ = await self._run_once(["list", "--quiet", "--no-lock", "locks"], None)
        if code:
            return
        for name in names.decode().split():
            code, data, _ = await self._run_once(["cat", "--quiet", "--no-lock", "--", "lock", name], None)
            # restic sends no signal for a lock that has gone or that it cannot read.
            if not code and _names_another_program(decoded_output(data, _Lock)):
                return
        await self._run_once(["unlock"], None)

    async def _note_lock_acquired_after(self, wait_s: float) -> None:
        """A command that still runs after this time has got its lock."""
        await asyncio.sleep(LOCKING_S)
        if wait_s and self._show is not None:
            await self._show("")

    async def _run_once(self, words: Sequence[str], directory: Path | None) -> tuple[int, bytes, str]:
        if self._read_only and not _is_read_only(words):
            raise Forbidden(f"backup repository {self._location} is read-only here, so restic {words[0]} is not run")
        key = await self._find_quick_key()
        code, data, errors = await self._run_program(words, directory, key)
        if code and key is not None and _WRONG_PASSWORD in errors:  # only the repository's own keys may say that
            return await self._run_program(words, directory, None)
        return code, data, errors

    async def _find_quick_key(self) -> quickkeys.QuickKey | None:
        """None if restic has to use the repository's own keys."""
        if not self._location.startswith("/"):
            return None
        identify = functools.partial(quickkeys.identify, self._location, self._credentials.variables[backups.PASSWORD])
        if (identity := await pathcalls.run(self._location, identify)) is None:
            return None
        if (key := quickkeys.find(identity)) is not None:
            return key
        code, master_key, _ = await self._run_program(["cat", "masterkey", "--no-lock", "--quiet"], None, None)
        return None if code else quickkeys.add(identity, master_key)

    async def _run_program(
        self, words: Sequence[str], directory: Path | None, key: quickkeys.QuickKey | None
    ) -> tuple[int, bytes, str]:
        environment = {name: os.environ[name] for name in _PROXIES if name in os.environ}
        environment |= self._credentials.variables
        environment |= {"RESTIC_REPOSITORY": self._location, "RESTIC_CACHE_DIR": str(self._cache), "TZ": "UTC"}
        # restic assembles its files in TMPDIR, and /tmp is in memory on many hosts.
        self._cache.mkdir(mode=0o700, exist_ok=True)
        environment |= {"TMPDIR": str(self._cache), **_memory_settings()}
        sandbox = await self._choose_sandbox(words, directory)
        async with AsyncExitStack() as stack:
            options: list[str] = []
            descriptors: list[int] = []
            ssh_errors: list[str] = []
            if key is not None:
                keys = stack.enter_context(quickkeys.directory_with(key, self._cache))
                readable = {**sandbox.readable, os.path.join(self._location, "keys"): keys}
                sandbox = msgspec.structs.replace(sandbox, readable=readable)
                environment[backups.PASSWORD] = key.password
            if self._credentials.certificates:
                options.append(f"--cacert={_CERTIFICATES}")
            if (destination := backups.ssh_destination(self._location)) is not None:
                sessions = await stack.enter_async_context(sftp.serve_sessions(*destination, self._credentials))
                options.append(sessions.option)
                descriptors.append(sessions.descriptor)
                ssh_errors = sessions.errors
            said: deque[str] = deque([""], maxlen=1)
            stack.enter_context(programs.listening(said.append))
            try:
                code, data, errors = await programs.output(
                    ["restic", "--cleanup-cache", *options, *words],
                    environment,
                    stall_s=watchdog.STALL_S,
                    cwd=directory or "/",
                    sandbox=sandbox,
                    pass_fds=descriptors,
                    error_bytes=_CHECK_OUTPUT_BYTES if words[0] == "check" else programs.ERROR_BYTES,
                )
                return code, data, "".join([*ssh_errors, errors])
            except programs.Stalled:
                raise Upstream(
                    f"restic {words[0]} made no progress for {watchdog.STALL_S:g} s: the repository {self._location} "
                    f"did not respond{quote_last_line(said[-1])}"
                ) from None

    async def _choose_sandbox(self, words: Sequence[str], directory: Path | None) -> bubblewrap.Sandbox:
        """Others can write to a repository, so it must not be able to make restic touch the rest of the host.

        Directories keep their paths, because restic records them in snapshots and names them in errors.
        """
        readable = dict(CODE)  # for sftpcommand.py
        writable = {str(self._cache): self._cache}
        if directory is not None:
            (writable if words[0] == "restore" else readable)[os.path.realpath(directory)] = directory
        sandbox = bubblewrap.Sandbox(
            _CAPABILITIES.get(words[0], ("DAC_OVERRIDE",)),
            readable,
            writable,
            files={_CERTIFICATES: self._credentials.certificates},
            knows_users=True,
            has_network=self._location.startswith("s3:"),
            # A lock names its process. With IDs of its own, restic would take a live lock for stale, and a stale one
            # for live.
            shares_processes=True,
        )
        if not self._location.startswith("/"):
            return sandbox
        find_parts = functools.partial(localrepository.find_parts, self._location)
        parts = await pathcalls.run(self._location, find_parts)
        if words[0] not in _WITHOUT_DATA_FILES:
            parts = await pathcalls.run_long(list(parts.values()), functools.partial(find_parts, with_data_files=True))
        if _is_read_only(words):
            return msgspec.structs.replace(sandbox, readable=readable | parts)
        return msgspec.structs.replace(sandbox, writable=writable | parts)


def _is_read_only(words: Sequence[str]) -> bool:
    return words[0] in _READING and "--no-lock" in words


@functools.cache
def _memory_settings() -> dict[str, str]:
    """By default Go lets its heap double before it collects garbage, and restic has buffers for each CPU."""
    cpus = min(len(os.sched_getaffinity(0)), max(host_memory().limit >> 30, 1))
    return {"GOGC": "20", "GOMAXPROCS": str(cpus)}


def _list_damaged_packs(errors: str) -> list[str]:
    """Not those that restic only failed to download."""
    lines = filter(_DAMAGED.search, errors.splitlines())
    return sorted({match[1] for line in lines if (match := _PACK.search(line))})[:_PACKS_MAX]


def _format_tags(snapshot: Snapshot) -> str:
    data = snapshot.data + (EXTRA if snapshot.is_extra else "")
    return f"{TAG},owner={snapshot.owner},data={data}" + (f",{DEFAULT}" if snapshot.is_default else "")


def _to_snapshot(snapshot: ListedSnapshot) -> Snapshot:
    tags = {name: value for name, _, value in (tag.partition("=") for tag in snapshot.tags)}
    files, size = (parse_whole_number(tags.get(name, "")) for name in ("files", "size"))
    return Snapshot(
        id=snapshot.id[:8],
        name=snapshot.hostname,
        time=parse_time(snapshot.time),
        volumes=sorted(PurePosixPath(path).name for path in snapshot.paths),
        owner=tags.get("owner", ""),
        node=tags.get("node", ""),
        data=tags.get("data", "").removesuffix(EXTRA),
        files=-1 if files is None else files,
        size=-1 if size is None else size,
        digests={name.removeprefix(_DIGEST): value for name, value in tags.items() if name.startswith(_DIGEST)},
        origins={name.removeprefix(_ORIGIN): value for name, value in tags.items() if name.startswith(_ORIGIN)},
        single_files=sorted(name.removeprefix(_SINGLE_FILE) for name in tags if name.startswith(_SINGLE_FILE)),
        failed=TAG + FAILED in snapshot.tags,
        damaged=DAMAGED in snapshot.tags,
        is_default=DEFAULT in snapshot.tags,
        is_extra=tags.get("data", "").endswith(EXTRA),
    )


def _names_another_program(lock: _Lock) -> bool:
    age_s = datetime.now(UTC).timestamp() - parse_time(lock.time) / NS
    if lock.hostname != socket.gethostname() or age_s > LOCK_EXPIRY_S:
        return False
    try:
        return not Path(f"/proc/{lock.pid}/comm").read_bytes().startswith(b"restic")
    except FileNotFoundError, ProcessLookupError:
        return False


def _lock_in(errors: str) -> str:
    """Who holds the lock, and since when."""
    holder = errors[errors.index(_LOCKED) :].splitlines()[0]
    since = re.search(r"lock was created at ([\d :-]{19})", errors)
    return (
        f"the {holder[:300]}{f' since {since[1]} UTC' if since else ''}. A lock without a process expires in 30 minutes"
    )


def decoded_output[T](data: bytes, kind: type[T]) -> T:
    try:
        return decoding.from_json(b"[]" if data.strip() == b"null" else data, kind)
    except msgspec.DecodeError as error:
        raise Internal(f"unexpected output of restic: {error}") from None
