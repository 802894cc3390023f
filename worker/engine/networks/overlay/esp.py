"""Encrypted overlays on this host: puts keys into the kernel, and blocks packets without a key.

`xfrm` has the kernel's messages, and `sendingkeys` decides on the steps. This host's own secrets are in a file below
the exec root. Like the kernel's states, the file is valid until the next boot. Keys of other hosts are stored only in
the kernel.
"""

import asyncio
import contextlib
import errno
import logging
import os
import secrets
import socket
import struct
from collections.abc import Callable, Iterable, Iterator
from contextlib import closing
from pathlib import Path

import msgspec
from msgspec.structs import replace

from api.errors import Conflict, Internal, NotSupported, Unavailable
from api.rules.network.esp import KEY_BYTES, SECRET_BYTES
from api.types.dataplane import Overlay
from api.types.objects import Encryption, SendingKey
from base import decoding
from base.clock import Clock
from base.offload import Pool
from worker.engine.networks.kernel import xfrm
from worker.engine.networks.kernel.netlink import parse_messages
from worker.engine.networks.kernel.nft import Context, apply_here
from worker.engine.networks.overlay import sendingkeys
from worker.engine.networks.overlay.sendingkeys import DesiredKeys, Kernel, OwnKey, OwnKeys, Steps
from worker.engine.syscalls import netns

log = logging.getLogger(__name__)

SETTLED_S = 3.0
"""The managers send a new key to all hosts at the same time. After so many seconds, the kernels of the other hosts have
the key."""
ANNOUNCE_S = 10.0
"""Between two tries to make our keys known."""
FENCE = "shoal_encrypted"
BOOT_ID = Path("/proc/sys/kernel/random/boot_id")
_NETLINK_XFRM, _ERROR, _DONE = 6, 2, 3
_REQUEST, _ACK, _DUMP = 1, 4, 0x300
_RECEIVE_BYTES = 1 << 16
_SPI_MIN = 256


class XfrmSocket:
    """A socket for xfrm messages, bound to the namespace of the thread that made it. Blocking; not thread-safe."""

    def __init__(self) -> None:
        """Raises OSError where the kernel has no XFRM."""
        self._socket = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW | socket.SOCK_CLOEXEC, _NETLINK_XFRM)

    def close(self) -> None:
        self._socket.close()

    def _send(self, kind: int, flags: int, body: bytes) -> None:
        self._socket.send(struct.pack("=IHHII", 16 + len(body), kind, _REQUEST | flags, 0, 0) + body)

    def request(self, kind: int, body: bytes, what: str, *, gone: bool = False) -> None:
        """Send a request. Raises OSError with the kernel's errno. `gone`: a missing object is no error."""
        self._send(kind, _ACK, body)
        for answered, response in parse_messages(self._socket.recv(_RECEIVE_BYTES)):
            code = -struct.unpack_from("=i", response)[0] if answered == _ERROR else 0
            if code and not (gone and code in (errno.ENOENT, errno.ESRCH)):
                raise OSError(code, f"{what}: {os.strerror(code)}")

    def _dump_entries(self, kind: int, body_bytes: int) -> list[bytes]:
        self._send(kind, _DUMP, bytes(body_bytes))
        messages: list[bytes] = []
        while True:
            for answered, body in parse_messages(self._socket.recv(_RECEIVE_BYTES)):
                if answered == _DONE:
                    return messages
                if answered == _ERROR:
                    code = -struct.unpack_from("=i", body)[0]
                    raise OSError(code, f"list of IPsec states and policies: {os.strerror(code)}")
                messages.append(body)

    def read(self) -> Kernel:
        """List the states and policies of this program."""
        states = map(xfrm.read_state, self._dump_entries(xfrm.GET_STATES, 24))
        policies = map(xfrm.read_policy, self._dump_entries(xfrm.GET_POLICIES, 64))
        return Kernel(frozenset(filter(None, states)), frozenset(filter(None, policies)))

    def apply_steps(self, steps: Steps) -> None:
        """Carry out the steps: first the guards, then states, then the policies that need the states. After a failure
        the other steps still run, and the first OSError is raised."""
        failure: OSError | None = None
        for kind, body, what in _build_requests(steps):
            try:
                self.request(kind, body, what, gone=kind in (xfrm.DELETE_POLICY, xfrm.DELETE_STATE))
            except OSError as error:
                failure = failure or error
        if failure is not None:
            raise failure


def _build_requests(steps: Steps) -> Iterator[tuple[int, bytes, str]]:
    guards = [policy for policy in steps.put if policy in xfrm.GUARDS]
    others = [policy for policy in steps.put if policy not in xfrm.GUARDS]
    for policy in guards:
        yield xfrm.PUT_POLICY, xfrm.put_policy(policy), "guard of encrypted networks"
    for state in steps.add:
        yield xfrm.NEW_STATE, xfrm.new_state(state), f"key from {state.sender} to {state.receiver}"
    for policy in others:
        yield xfrm.PUT_POLICY, xfrm.put_policy(policy), f"encryption for {policy.receiver}"
    for policy in steps.drop_policies:
        yield xfrm.DELETE_POLICY, xfrm.delete_policy(policy), f"end of encryption for {policy.receiver}"
    for state in steps.drop_states:
        yield xfrm.DELETE_STATE, xfrm.delete_state(state), f"end of a key from {state.sender} to {state.receiver}"


def probe() -> str:
    """The missing kernel features for encrypted overlays; empty if nothing is missing. Tested in a new namespace.
    Blocking."""

    def work() -> None:
        with closing(XfrmSocket()) as kernel:
            state = xfrm.State("127.0.0.1", _SPI_MIN, "127.0.0.1", secrets.token_bytes(KEY_BYTES))
            kernel.request(xfrm.NEW_STATE, xfrm.new_state(state), "ESP")

    try:
        netns.run_in_new_namespace(work)
    except OSError as error:
        reason = os.strerror(error.errno or 0)
        return f"the kernel of {socket.gethostname()} has no ESP with {xfrm.ALGORITHM.decode()} ({reason})"
    return ""


def _raise_fence() -> None:
    """Block unencrypted packets in nftables as well: they stay blocked if another program flushes the policies.

    Raises Internal.
    """
    with Context() as rules:
        with contextlib.suppress(Internal):
            if rules.run(f"list table inet {FENCE}").count("ipsec missing drop") == 2:
                return
        packets = f"meta l4proto udp udp dport {xfrm.PORT}"
        rules.run(
            f"add table inet {FENCE}\ndelete table inet {FENCE}\ntable inet {FENCE} {{\n"
            f"chain out {{ type filter hook output priority 0; {packets} rt ipsec missing drop; }}\n"
            f"chain in {{ type filter hook input priority 0; {packets} meta ipsec missing drop; }}\n}}"
        )


def generate_key() -> OwnKey:
    """A new secret."""
    spi = _SPI_MIN + secrets.randbelow((1 << 32) - _SPI_MIN)
    return OwnKey(key=SendingKey(spi=spi, secret=secrets.token_bytes(SECRET_BYTES)))


class _File(msgspec.Struct, kw_only=True):
    boot: str
    clean: bool
    """The kernel has nothing of ours."""
    keys: OwnKeys


class Esp:
    """The keys of this host. `overlays.py` makes sure that calls that change the kernel run one after the other."""

    def __init__(self, path: Path, clock: Clock) -> None:
        """`path`: the file with this host's secrets."""
        self._path = path
        self._clock = clock
        self._pool = Pool("esp", 1)
        self._keys: OwnKeys | None = None
        """None while the kernel lacks something."""
        self._lack = ""
        self._clean = True
        """The kernel has no states or policies of this program. Those of other programs are never touched."""
        self._heard: dict[int, float] = {}
        """This host's keys that the managers have sent to the other hosts, with the time when this host learnt of
        it."""
        self._announced = -ANNOUNCE_S
        self._replace = False
        """The next key is to take over."""
        self.announce: Callable[[], None] = lambda: None
        """Called when the managers should ask for `description` again."""

    async def start_up(self) -> None:
        """Test the kernel's features, and read the keys of the daemon's last run."""
        await self._pool.run(self._probe_and_load_keys)

    async def close(self) -> None:
        """The kernel keeps everything."""
        await asyncio.to_thread(self._pool.close)

    def description(self) -> Encryption:
        """For the managers."""
        if self._keys is None:
            return Encryption(lack=self._lack)
        return Encryption(keys=[own.key for own in self._keys.all()])

    async def require(self) -> None:
        """Raises NotSupported with the missing features. Tests again, because a kernel module may have been loaded
        meanwhile."""
        if self._keys is not None:
            return
        await self._pool.run(self._probe_and_load_keys)
        if self._lack:
            raise NotSupported(
                f"encrypted overlay networks are not supported here: {self._lack}, and packets are never sent in clear "
                "where encryption was asked for"
            )
        self.announce()

    async def follow(self, networks: Iterable[Overlay]) -> int:
        """Put the keys for the encrypted networks into the kernel; returns the number of changes.

        Raises OSError. Raises Unavailable while a node can't be reached, because the others don't know our next key
        yet.
        """
        encrypted = [network for network in networks if network.encrypted]
        if self._keys is None or not encrypted:
            return 0
        desired = sendingkeys.desired_keys(encrypted)
        steps = await self._pool.run(self._write, desired)
        now_s = self._clock.monotonic()
        unheard = desired is not None and desired.known != {own.key.spi for own in steps.keys.all()}
        if unheard and now_s - self._announced >= ANNOUNCE_S:
            self._announced = now_s
            self.announce()
        if steps.unreachable:
            raise Unavailable(f"nothing is sent to {', '.join(steps.unreachable)} until the next key is known there")
        return 0 if steps.turned else steps.changes

    async def guard(self) -> None:
        """Block unencrypted packets on the port of encrypted networks, in both directions. Call this before there is a
        link that could send. Raises the errors of `require`, and OSError."""
        await self.require()
        await self._pool.run(self._write, None)

    async def clear(self) -> None:
        """Remove all keys and policies, because no encrypted network is on this host. Raises OSError."""
        if self._keys is not None and not self._clean:
            await self._pool.run(self._clear)

    def replace_key(self) -> None:
        """Switch to the next key at the next `follow`. Raises Conflict when it is too early for this."""
        if self._keys is None or not self._heard:
            raise Conflict("no encrypted network is on this host")
        if self._keys.next.key.spi not in self._settled_spis():
            raise Conflict("the next key is not known to the other nodes yet: try again in a few seconds")
        self._replace = True

    async def forget(self) -> None:
        """Drop the keys, which the old swarm's managers know, after the host has left the swarm."""
        if self._keys is not None:
            await self._pool.run(self._save, OwnKeys(now=generate_key(), next=generate_key()), clean=self._clean)
            self._heard = {}

    # --- in the thread ----------------------------------------------------------------------------------------

    def _probe_and_load_keys(self) -> None:
        self._lack = probe()
        if not self._lack:
            known = self._read()
            if known is not None:
                self._keys, self._clean = known.keys, known.clean
            else:
                self._save(OwnKeys(now=generate_key(), next=generate_key()), clean=True)

    def _write(self, desired: DesiredKeys | None) -> Steps:
        assert self._keys is not None
        self._save(self._keys, clean=False)
        _raise_fence()
        with closing(XfrmSocket()) as kernel:
            seen = kernel.read()
            if desired is None:
                steps = Steps(self._keys, put=[guard for guard in xfrm.GUARDS if guard not in seen.policies])
            else:
                now_s = self._clock.monotonic()
                self._heard = {spi: self._heard.get(spi, now_s) for spi in desired.known}
                heard = replace(desired, known=self._settled_spis())
                now_ns = self._clock.now_ns()
                steps = sendingkeys.plan_steps(self._keys, heard, seen, generate_key, now_ns, replace_key=self._replace)
            if steps.keys.now.key != self._keys.now.key:
                log.info("packets of encrypted networks are sent with the next key")
                self._replace = False
            self._save(steps.keys, clean=False)
            kernel.apply_steps(steps)
        return steps

    def _clear(self) -> None:
        assert self._keys is not None
        with closing(XfrmSocket()) as kernel:
            steps = sendingkeys.plan_teardown(self._keys, kernel.read(), generate_key)
            self._save(steps.keys, clean=False)
            kernel.apply_steps(steps)
        apply_here(f"add table inet {FENCE}\ndelete table inet {FENCE}")
        self._save(steps.keys, clean=True)
        self._heard = {}

    def _settled_spis(self) -> frozenset[int]:
        now_s = self._clock.monotonic()
        return frozenset(spi for spi, since_s in self._heard.items() if now_s - since_s >= SETTLED_S)

    def _read(self) -> _File | None:
        """The content of the file if it is from this boot; None for a missing or damaged file."""
        try:
            stored = decoding.from_json(self._path.read_bytes(), _File)
        except FileNotFoundError, msgspec.MsgspecError:
            return None
        return stored if stored.boot == BOOT_ID.read_text() else None

    def _save(self, keys: OwnKeys, *, clean: bool) -> None:
        """Write the keys to disk before the kernel gets them. After a crash, the file then shows which keys may have
        been used."""
        if (keys, clean) == (self._keys, self._clean):
            return
        self._path.parent.mkdir(parents=True, exist_ok=True)
        temporary = self._path.with_suffix(".tmp")
        temporary.unlink(missing_ok=True)
        descriptor = os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
        with os.fdopen(descriptor, "wb") as file:
            file.write(msgspec.json.encode(_File(boot=BOOT_ID.read_text(), clean=clean, keys=keys)))
        temporary.rename(self._path)
        self._keys, self._clean = keys, clean
