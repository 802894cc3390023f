"""`shoal backup` and `shoal restore`: a manager's state in an encrypted file, and a swarm begun again from it.

A backup is taken from a live manager without a stop: the log is copied in a single read transaction, opened with its
keys and checked record by record, and the file is read back before the command reports success. A restored manager is
alone: members of the old swarm count as removed, because a member without memory of its votes is a danger to the
others. Files sealed by autolock stay sealed in the backup: the unlock key is needed to check them, and to begin again.

Format: `SHOALBK1`, a salt, a nonce, then MessagePack sealed with AES-256-GCM under a key made by scrypt.
"""

import asyncio
import fcntl
import os
import secrets
import shutil
import sqlite3
import tempfile
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from typing import Any

import msgspec

from api.client.client import Client, Unreachable
from api.client.target import local_target
from api.errors import Conflict, InvalidArgument, NotFound, ShoalError, Unauthorized, Unavailable
from base import decoding
from base.clock import SystemClock, rfc3339nano
from base.hostport import join_host_port, split
from base.hostsocket import DEFAULT_HOST, DOCKER
from base.mirroredfile import aside_name
from ca import sealing
from ca.autolock import FILE as LOCK_FILE
from ca.autolock import KeySealer
from ca.identity import CERTIFICATE, KEY, ROOT, IdentityStore
from ca.tls import open_channel
from cli import output
from cli.parser import Parser
from daemon.config.settings import Config
from daemon.swarm.splitbrain import STILL_LED, live_leader
from daemon.swarm.state import NodeState, is_member, read_state, write_state
from manager.cluster.logfiles import CERTIFICATES, LOG_FILE
from manager.cluster.raftkeys import FILE as KEYS_FILE
from manager.cluster.recovery import (
    check_log,
    drop_pending_verdicts,
    force_new_cluster,
    read_manager_addresses,
    suspend_clients,
)

MAGIC = b"SHOALBK1"
SECRET_BYTES_MIN = 8
BARRIER_S = 15.0
LOCKED = "{} is protected by autolock: pass the unlock key with --unlock-key-file"
WRONG_UNLOCK_KEY = "the unlock key does not open {}: it is the wrong key, or has just been rotated"
FILES = (
    LOG_FILE,
    "state.json",
    f"{CERTIFICATES}/{CERTIFICATE}",
    f"{CERTIFICATES}/{KEY}",
    f"{CERTIFICATES}/{ROOT}",
    f"{CERTIFICATES}/{KEYS_FILE}",
)
LOCK = f"{CERTIFICATES}/{LOCK_FILE}"
"""Present while the swarm has autolock."""


class Backup(msgspec.Struct, frozen=True, kw_only=True):
    """The content of a backup."""

    created: int
    node_id: str
    cluster_id: str
    index: int
    """The last entry of the log."""
    files: dict[str, bytes]
    """By path below `swarm/`."""


def run_backup(words: Sequence[str]) -> str:
    """Returns the text for the user. Raises ShoalError."""
    parser = _build_parser("backup", "Copy a manager's state into an encrypted file.")
    parser.add_argument("-H", "--host", default=DEFAULT_HOST, help="the manager's API (a unix socket)")
    parser.add_argument("--offline", action="store_true", help="back up the files of a daemon that is not running")
    args = parser.parse(words)
    secret, unlock_key = _read_secret(args.key_file), _unlock_key(args.unlock_key_file)
    if not args.offline:
        catch_up(args.host)
        unlock_key = unlock_key or str(ask_daemon(args.host, "/swarm/unlockkey")["UnlockKey"])
    backup = take_backup(args.data_root, args.file, secret, unlock_key)
    return f"backup of node {backup.node_id} up to index {backup.index} written to {args.file} and verified"


def run_restore(words: Sequence[str]) -> str:
    """Returns the text for the user. Raises ShoalError."""
    parser = _build_parser("restore", "Restore a swarm from a backup, with this host as its only manager.")
    parser.add_argument("--advertise-addr", default="", help="address:port of this manager, if it has changed")
    parser.add_argument("--force", action="store_true", help="restore even if the old swarm still has a leader")
    parser.add_argument(
        "--keep-clients", action="store_true", help="keep the certificates of shoal access, even those revoked since"
    )
    args = parser.parse(words)
    unlock_key = _unlock_key(args.unlock_key_file)
    secret = _read_secret(args.key_file)
    backup = restore(
        args.data_root,
        args.file,
        secret,
        args.advertise_addr,
        unlock_key,
        force=args.force,
        keep_clients=args.keep_clients,
    )
    unlock = f"unlock it ({DOCKER} swarm unlock), " if LOCK in backup.files else ""
    return (
        f"restored node {backup.node_id} as it was at {rfc3339nano(backup.created)}, as the only manager of its swarm; "
        f"start shoald, {unlock}then let other managers join"
    )


def _build_parser(name: str, what: str) -> Parser:
    parser = Parser(name, what, ["swarm.backup --key-file backup.key"])
    parser.add_argument("file", type=Path, help="the backup")
    parser.add_argument("--key-file", type=Path, required=True, help="file whose content is the passphrase or key")
    parser.add_argument("--unlock-key-file", type=Path, help="file with the unlock key of a swarm with autolock")
    parser.add_argument("--data-root", type=Path, default=Config().data_root, help="the daemon's data root")
    return parser


def _read_secret(path: Path) -> bytes:
    try:
        secret = path.read_bytes().strip()
    except OSError as error:
        raise InvalidArgument(f"--key-file: {error}") from None
    if len(secret) < SECRET_BYTES_MIN:
        raise InvalidArgument(f"--key-file: {path} holds less than {SECRET_BYTES_MIN} bytes")
    return secret


def _unlock_key(path: Path | None) -> str:
    return _read_secret(path).decode(errors="replace") if path is not None else ""


# --- taking ------------------------------------------------------------------------------------------------------


def catch_up(host: str) -> None:
    """Bring this manager's log up to all writes acknowledged so far, and have the audit log record the backup.
    Raises as `ask_daemon`."""
    with _connect_to_daemon(host) as client:
        client.request("POST", "/swarm/backup")


def ask_daemon(host: str, address: str) -> dict[str, Any]:
    """The daemon's response. Raises Unavailable for a silent daemon and for a refusal (no manager, no leader)."""
    with _connect_to_daemon(host) as client:
        return client.get(address, dict[str, Any])


@contextmanager
def _connect_to_daemon(host: str) -> Iterator[Client]:
    with Client(local_target(host), version="/v1.24", timeout_s=BARRIER_S) as client:
        try:
            yield client
        except Unreachable as error:
            raise Unavailable(f"cannot connect to shoald at {host}: {error.reason}") from None
        except ShoalError as error:
            raise Unavailable(f"cannot back up this manager now: {error.message}") from None


def take_backup(data_root: Path, target: Path, secret: bytes, unlock_key: str = "") -> Backup:
    """Copy, check, seal, write and read back. Leaves no file behind after an error.

    Raises NotFound on a node that is no manager, InvalidArgument for a missing unlock key, and the error of a broken
    log.
    """
    state_dir = data_root / "swarm"
    if not (state_dir / LOG_FILE).exists() or read_state(state_dir) is None:
        raise NotFound(f"found no manager state in {data_root}")
    with tempfile.TemporaryDirectory(prefix="shoal-backup-") as temporary:  # mode 0700
        copy = Path(temporary)
        (copy / CERTIFICATES).mkdir(mode=0o700)
        with closing(sqlite3.connect(f"file:{state_dir / LOG_FILE}?mode=ro", uri=True)) as database:
            database.execute("VACUUM INTO ?", (str(copy / LOG_FILE),)).close()
        for name in FILES[1:]:  # the keys after the log: a key is on disk before its first use
            try:
                (copy / name).write_bytes((state_dir / name).read_bytes())
            except FileNotFoundError:
                raise NotFound(f"{state_dir / name} is missing") from None
        with suppress(FileNotFoundError):
            (copy / LOCK).write_bytes((state_dir / LOCK).read_bytes())
        backup = _verify_copy(copy, _open_sealer(copy, unlock_key, "this manager's state"))
    sealed = seal(msgspec.msgpack.encode(backup), secret)
    target = target.absolute()
    part = target.with_name(f".{target.name}.{secrets.token_hex(4)}")
    try:
        descriptor = os.open(part, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
        with os.fdopen(descriptor, "wb") as file:
            file.write(sealed)
            file.flush()
            os.fsync(descriptor)
        if read(part, secret) != backup:
            raise Unavailable(f"{target} failed verification after writing")
        part.rename(target)
    except OSError as error:
        raise Unavailable(f"failed to write the backup: {error}") from None
    finally:
        part.unlink(missing_ok=True)
    return backup


def _open_sealer(state_dir: Path, unlock_key: str, what: str) -> KeySealer:
    """The opened lock on copied or restored files, if there is any. Raises InvalidArgument."""
    sealer = KeySealer(state_dir / CERTIFICATES)
    if sealer.there:
        if not unlock_key:
            raise InvalidArgument(LOCKED.format(what))
        try:
            sealer.open(unlock_key)
        except Unauthorized:
            raise InvalidArgument(WRONG_UNLOCK_KEY.format(what)) from None
    return sealer


def _verify_copy(copy: Path, sealer: KeySealer) -> Backup:
    """The copied state as a backup, after a complete check. Raises the state's fault."""
    last = check_log(copy, SystemClock(), sealer)
    try:
        identity = IdentityStore(copy / CERTIFICATES, sealer).load()
    except ValueError as error:
        raise Unavailable(f"the node's certificate is being renewed, try again: {error}") from None
    assert identity is not None, "its files were copied"
    return Backup(
        created=time.time_ns(),
        node_id=identity.node_id,
        cluster_id=identity.cluster_id,
        index=last,
        files={name: (copy / name).read_bytes() for name in (*FILES, LOCK) if (copy / name).exists()},
    )


# --- restoring ---------------------------------------------------------------------------------------------------


def restore(
    data_root: Path,
    source: Path,
    secret: bytes,
    advertise_addr: str = "",
    unlock_key: str = "",
    *,
    force: bool = False,
    keep_clients: bool = False,
) -> Backup:
    """Put a backup in its place for shoald, as the only manager of its swarm. All or nothing.

    Raises Conflict if the data root has a swarm already or, without `force`, if the backup's managers still have a
    leader; InvalidArgument for a wrong key or a damaged file. Files sealed by autolock stay sealed.
    """
    backup = read(source, secret)
    data_root.mkdir(parents=True, exist_ok=True)
    with open(data_root / "lock", "a") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise Conflict(f"shoald is running on {data_root}: stop it first") from None
        _put_in_place(data_root, source, backup, advertise_addr, unlock_key, force, keep_clients)
    return backup


def _put_in_place(
    data_root: Path, source: Path, backup: Backup, advertise_addr: str, unlock_key: str, force: bool, keep_clients: bool
) -> None:
    state_dir, fresh = data_root / "swarm", data_root / "swarm.restored"
    if is_member(state_dir):
        raise Conflict(
            f"{state_dir} already has swarm state: leave that swarm, move the directory away, or use another "
            "--data-root"
        )
    shutil.rmtree(fresh, ignore_errors=True)
    try:
        (fresh / CERTIFICATES).mkdir(parents=True, mode=0o700)
        fresh.chmod(0o700)
        for name, content in backup.files.items():
            if name not in (*FILES, LOCK):
                raise InvalidArgument(f"{source}: unknown file {name!r}")
            (fresh / name).touch(mode=0o600)
            (fresh / name).write_bytes(content)
        state = read_state(fresh)
        if state is None:
            raise InvalidArgument(f"{source}: state.json is missing")
        sealer, old = _open_sealer(fresh, unlock_key, str(source)), state
        state = _with_advertise_address(state, advertise_addr)
        if not force:
            _refuse_live_swarm(fresh, old, sealer)
        write_state(fresh, state)
        force_new_cluster(fresh, state.advertise_addr, SystemClock(), sealer)
        drop_pending_verdicts(fresh, SystemClock(), sealer)
        if not keep_clients and (names := suspend_clients(fresh, SystemClock(), sealer)):
            output.warn(
                f"the certificates of {', '.join(names)} are suspended, because the backup lacks later revocations. "
                "For each that should still work, run shoal access resume NAME"
            )
        for path in [*fresh.rglob("*"), fresh]:
            _fsync_path(path)
        if state_dir.exists():  # the remains of a state without its state.json
            state_dir.rename(aside_name(state_dir, "replaced"))
        fresh.rename(state_dir)
        _fsync_path(data_root)
    finally:
        shutil.rmtree(fresh, ignore_errors=True)


def _refuse_live_swarm(state_dir: Path, state: NodeState, sealer: KeySealer) -> None:
    """Ask the backup's managers, as the backup's node. Its own old address counts too: that host may still run."""
    identity = IdentityStore(state_dir / CERTIFICATES, sealer).load()
    if identity is None:
        raise InvalidArgument(f"the backup has no {CERTIFICATE}")
    addrs = {state.advertise_addr, *state.remote_managers, *read_manager_addresses(state_dir, SystemClock(), sealer)[1]}
    probe = live_leader(addrs, lambda addr: open_channel(addr, identity, identity.root_pem))
    with ThreadPoolExecutor(1) as thread:  # the caller may have an event loop of its own
        leader = thread.submit(asyncio.run, probe).result()
    if leader:
        raise Conflict(STILL_LED.format(leader=leader, command="a restore", override="add --force"))


def _with_advertise_address(state: NodeState, advertise_addr: str) -> NodeState:
    state = msgspec.structs.replace(state, remote_managers=[])
    if not advertise_addr:
        return state
    host, port = split(advertise_addr, split(state.advertise_addr)[1])
    if not host or not port.isdecimal():
        raise InvalidArgument(f"--advertise-addr: {advertise_addr!r} is not an address with an optional port")
    listen = join_host_port("::" if ":" in host else "0.0.0.0", split(state.listen_addr)[1])
    requested = join_host_port(host, port)
    return msgspec.structs.replace(
        state, listen_addr=listen, requested_listen="", advertise_addr=requested, requested_advertise=requested
    )


def _fsync_path(path: Path) -> None:
    descriptor = os.open(path, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


# --- the file ----------------------------------------------------------------------------------------------------


def seal(data: bytes, secret: bytes) -> bytes:
    """The file's bytes."""
    return sealing.seal(MAGIC, data, secret)


def read(path: Path, secret: bytes) -> Backup:
    """A backup, authenticated as a whole. Raises InvalidArgument."""
    try:
        sealed = path.read_bytes()
    except OSError as error:
        raise InvalidArgument(f"{error}") from None
    if not sealed.startswith(MAGIC):
        raise InvalidArgument(f"{path} is not a shoald backup")
    try:
        return decoding.from_msgpack(sealing.unseal(MAGIC, sealed, secret), Backup)
    except ValueError:
        raise InvalidArgument(f"{path}: the key is wrong, or the file is damaged") from None
