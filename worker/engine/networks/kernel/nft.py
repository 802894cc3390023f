"""nftables, through libnftables in a helper process (`nfthelper.py` says why).

A context belongs to the network namespace of the thread that created it. The host's context is used by one thread
(`Nft`). Contexts for containers exist only during `netns.call` (`apply_here`).
"""

import atexit
import errno
import os
import socket
import struct
import subprocess
import threading

from api.errors import Internal
from base import interpreter
from base.offload import Pool
from worker.engine.networks.kernel import nfthelper
from worker.engine.networks.kernel.nfthelper import receive_frame, send_frame
from worker.engine.networks.kernel.nftsplit import split_in_half
from worker.engine.syscalls import netns

RESPONSE_S = 120
"""A helper that takes longer for one transaction is replaced."""


class _Helper:
    """The helper process. It is started on first use, and again if it has died. Blocking; thread-safe."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._running: tuple[subprocess.Popen[bytes], socket.socket] | None = None

    def open_context(self, connection: socket.socket) -> None:
        """Serve a context of the calling thread's network namespace on `connection`. Raises OSError."""
        with open("/proc/thread-self/ns/net", "rb") as namespace, self._lock:
            descriptors = [connection.fileno(), namespace.fileno()]
            if self._running is not None:
                try:
                    socket.send_fds(self._running[1], [b"c"], descriptors)
                    return
                except ConnectionError:
                    self._stop()
            self._running = self._start()
            socket.send_fds(self._running[1], [b"c"], descriptors)

    def close(self) -> None:
        with self._lock:
            self._stop()

    @staticmethod
    def _start() -> tuple[subprocess.Popen[bytes], socket.socket]:
        ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        try:
            with theirs, open("/proc/self/ns/net", "rb") as namespace:
                passed = (theirs.fileno(), namespace.fileno())
                process = subprocess.Popen(
                    interpreter.command(nfthelper.__name__, *passed),
                    pass_fds=passed,
                    stdin=subprocess.DEVNULL,
                    stdout=subprocess.DEVNULL,
                    cwd="/",
                    start_new_session=True,  # the daemon still needs nftables after Ctrl-C, to clean up
                )
        except BaseException:
            ours.close()
            raise
        return process, ours

    def _stop(self) -> None:
        if self._running is not None:
            process, control = self._running
            self._running = None
            control.close()
            process.kill()
            process.wait()


_helper = _Helper()
atexit.register(_helper.close)


class Context:
    """One libnftables context. Blocking; not thread-safe; bound to the namespace in which it was created."""

    def __init__(self) -> None:
        """Raises Internal, for example if libnftables is not installed."""
        try:
            try:
                self._open()
            except ConnectionError:  # the helper was exiting when it got the request
                self._open()
        except OSError as error:
            raise Internal(f"nftables: failed to start the helper process: {error}") from None

    def __enter__(self) -> Context:
        return self

    def __exit__(self, *_: object) -> None:
        self.free()

    def _open(self) -> None:
        self._connection, theirs = socket.socketpair()
        try:
            self._connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVTIMEO, struct.pack("ll", RESPONSE_S, 0))
            with theirs:
                _helper.open_context(theirs)
            self._read_response()
        except BaseException:
            self._connection.close()
            raise

    def run(self, commands: str, *, json: bool = False) -> str:
        """Run all commands as one transaction, and return their output, as JSON if `json` is set.

        Raises Internal with libnftables' message, or if the helper process died. In that case the transaction was
        applied either completely or not at all.

        A transaction that is too large for the kernel is applied in parts, if `nftsplit` allows that.
        """
        try:
            return self._transact(commands, json)
        except Internal as error:
            if os.strerror(errno.EMSGSIZE) not in error.message:
                raise
        if (parts := split_in_half(commands)) is None:
            raise Internal(
                "nftables: the rules do not fit into a netlink message: in a container, raise the sysctl "
                "net.core.wmem_default on its host and restart shoald"
            )
        return "".join(self.run(part, json=json) for part in parts)

    def _transact(self, commands: str, json: bool) -> str:
        try:
            send_frame(self._connection, nfthelper.JSON if json else nfthelper.TEXT, commands.encode())
            return self._read_response()
        except OSError as error:
            raise Internal(f"nftables: the helper process exited: {error}") from None

    def _read_response(self) -> str:
        try:
            kind, body = receive_frame(self._connection)
        except BlockingIOError:
            _helper.close()
            raise ConnectionAbortedError(f"it did not respond in {RESPONSE_S} s, and was killed") from None
        if kind == nfthelper.FAILED:
            raise Internal(body.decode(errors="replace"))
        return body.decode()

    @property
    def connected(self) -> bool:
        """False once the helper process that served this context has died."""
        try:
            self._connection.recv(1, socket.MSG_PEEK | socket.MSG_DONTWAIT)
        except OSError as error:
            return isinstance(error, BlockingIOError)
        return False

    def free(self) -> None:
        """The context cannot be used afterwards."""
        self._connection.close()


class Nft:
    """The host's rules. One thread runs all commands in order."""

    def __init__(self) -> None:
        self._pool = Pool("nft", 1)
        self._context: Context | None = None

    async def run(self, commands: str, *, json: bool = False) -> str:
        """Run one atomic transaction; see `Context.run`. Raises Internal."""
        return await self._pool.run(self._run, commands, json) if commands else ""

    def _run(self, commands: str, json: bool) -> str:
        if self._context is not None and not self._context.connected:
            self._context.free()
            self._context = None
        if self._context is None:
            self._context = Context()
        return self._context.run(commands, json=json)

    async def close(self) -> None:
        """Free the context; the rules stay in the kernel."""
        if self._context is not None:
            await self._pool.run(self._context.free)
            self._context = None
        self._pool.close()


def list_names_here() -> set[str]:
    """The names of the tables of all families, in the calling thread's namespace. Blocking."""
    with Context() as context:
        return {line.split()[2] for line in context.run("list tables").splitlines() if line.startswith("table ")}


def remove_here(name: str, *, then: str = "") -> None:
    """Delete the tables with this name in all families, in the calling thread's namespace. Blocking. Idempotent.
    `then`: further commands of the same transaction."""
    with Context() as context:
        tables = [line for line in context.run("list tables").splitlines() if line.split()[-1:] == [name]]
        if tables or then:
            context.run("\n".join((*(f"delete {table}" for table in tables), then)))


def apply_here(commands: str) -> None:
    """Run commands in the calling thread's namespace, in a new context. Blocking."""
    with Context() as context:
        context.run(commands)


def list_here(*tables: str) -> str:
    """The listing of tables (`ip NAME`) in the calling thread's namespace; empty if one is missing. Blocking."""
    with Context() as context:
        try:
            return "".join(context.run(f"list table {table}") for table in tables)
        except Internal:
            return ""


def is_as_written(commands: str, *tables: str) -> bool:
    """Whether the tables in the calling thread's namespace are what `commands` make of them. Blocking.

    The kernel lists rules in other words than we write, so the expected listing is made in a new namespace.
    """

    def list_expected() -> str:
        apply_here(commands)
        return list_here(*tables)

    return tokenize(list_here(*tables)) == tokenize(netns.run_in_new_namespace(list_expected))


def tokenize(listing: str) -> list[str]:
    """Two listings of equal tables give the same result, whatever the order of elements."""
    return sorted(listing.replace(",", " ").split())
