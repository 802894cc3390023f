"""The helper process that calls libnftables for the daemon. Its arguments are CONTROL and NAMESPACE.

libnftables cannot run in the daemon: it passes its netlink socket to `select()`, which aborts the process if the
descriptor is 1024 or higher, and it calls `exit()` if it cannot open that socket. This process has few
descriptors, so neither happens.

CONTROL is a SOCK_SEQPACKET socket. Each message on it opens one libnftables context and carries two descriptors: a
stream socket for the context's requests, and its network namespace. The helper responds once when the context is
ready, and once for each request. It exits when CONTROL is closed. NAMESPACE is the network namespace in which the
helper waits, so that it never keeps a container's namespace alive.

The library is not thread-safe, so requests run one at a time. While one takes longer than SLOW_REQUEST_S, each other
runs in its own process: `nfthelper.py --once HELPER_PID TYPE`, with the commands on its standard input. After an
upgrade, a running helper starts the new file, so these arguments and the response must stay compatible.

Standard library only, to start quickly and stay small.
"""

import ctypes
import os
import select
import socket
import struct
import sys
import threading
import time

from base import interpreter
from base.libc import libc, limit_arenas

TEXT, JSON = 0, 1
"""Request types: the format of the commands' output."""
OK, FAILED = 0, 1
"""Response types."""
CONTEXTS_MAX = 120
"""Each context uses at most eight descriptors, while it starts a process. More contexts wait for a free one."""
THREAD_NAME = b"shoald-nft"
"""Of the threads that change rules. The kernel reports it with each transaction."""
IDLE_MS = 2000
"""After this time without a new context, the helper returns its free memory to the kernel."""
SLOW_REQUEST_S = 1.0
"""A request usually takes milliseconds. But the library repeats a listing for as long as another program changes the
rules of that namespace, and one container must not hold up the host and all others in this way."""

_ONCE = "--once"
_PR_SET_PDEATHSIG, _PR_SET_NAME = 1, 15
_SIGKILL = 9
_HEADER = struct.Struct("=BI")
_NFT_CTX_OUTPUT_JSON = 1 << 4


def name_thread() -> None:
    libc.prctl(_PR_SET_NAME, THREAD_NAME, 0, 0, 0)


def send_frame(connection: socket.socket, kind: int, body: bytes) -> None:
    """Raises OSError."""
    connection.sendall(_HEADER.pack(kind, len(body)) + body, socket.MSG_NOSIGNAL)


def receive_frame(connection: socket.socket) -> tuple[int, bytes]:
    """The type and body of the next frame. Raises OSError, also at the end of the stream."""
    kind, size = _HEADER.unpack(_receive_exactly(connection, _HEADER.size))
    return kind, _receive_exactly(connection, size)


def _receive_exactly(connection: socket.socket, size: int) -> bytes:
    data = bytearray()
    while len(data) < size:
        if not (chunk := connection.recv(size - len(data))):
            raise ConnectionResetError("connection closed")
        data += chunk
    return bytes(data)


def _load_library() -> ctypes.CDLL:
    """Raises OSError if libnftables is not installed."""
    library = ctypes.CDLL("libnftables.so.1")
    library.nft_ctx_new.restype = ctypes.c_void_p
    library.nft_ctx_new.argtypes = [ctypes.c_uint32]
    for name in ("nft_ctx_free", "nft_ctx_buffer_output", "nft_ctx_buffer_error"):
        getattr(library, name).argtypes = [ctypes.c_void_p]
    library.nft_run_cmd_from_buffer.argtypes = [ctypes.c_void_p, ctypes.c_char_p]
    library.nft_ctx_output_set_flags.argtypes = [ctypes.c_void_p, ctypes.c_uint]
    for name in ("nft_ctx_get_output_buffer", "nft_ctx_get_error_buffer"):
        getattr(library, name).restype = ctypes.c_char_p
        getattr(library, name).argtypes = [ctypes.c_void_p]
    return library


def _list_netlink_sockets() -> set[int]:
    """The descriptors of this process's netlink sockets. The library has no function that returns a context's."""
    descriptors = set()
    for name in os.listdir("/proc/self/fd"):
        try:
            protocol = os.getxattr(f"/proc/self/fd/{name}", "system.sockprotoname")
        except OSError:
            continue  # it is not a socket, or another thread has closed it
        if protocol.rstrip(b"\0") == b"NETLINK":
            descriptors.add(int(name))
    return descriptors


class _LibraryContext:
    """A context in the calling thread's network namespace. Only one thread of a process may use any at a time."""

    def __init__(self, library: ctypes.CDLL) -> None:
        self._library = library
        other_sockets = _list_netlink_sockets()
        self._context = library.nft_ctx_new(0)
        library.nft_ctx_buffer_output(self._context)
        library.nft_ctx_buffer_error(self._context)
        self._sockets = _list_netlink_sockets() - other_sockets

    def run(self, kind: int, commands: bytes) -> tuple[int, bytes]:
        """Returns the type and body of the response."""
        self._library.nft_ctx_output_set_flags(self._context, _NFT_CTX_OUTPUT_JSON if kind == JSON else 0)
        failed = self._library.nft_run_cmd_from_buffer(self._context, commands)
        # Reading a buffer also resets it, so both are always read.
        output = self._library.nft_ctx_get_output_buffer(self._context) or b""
        error = self._library.nft_ctx_get_error_buffer(self._context) or b""
        return (FAILED, b"nftables: " + error.strip()) if failed else (OK, output)

    def free(self) -> list[int]:
        """Returns duplicates of the context's sockets, which the caller closes when it has released the lock.

        After a deletion, the last close of a socket waits about 10 ms for the kernel to free the rules.
        """
        try:
            return [os.dup(descriptor) for descriptor in self._sockets]
        finally:
            self._library.nft_ctx_free(self._context)


def _run_in_new_process(kind: int, commands: bytes) -> tuple[int, bytes]:
    """Returns the type and body of the response. The process inherits the calling thread's network namespace."""
    import subprocess  # most helpers never need it

    command = interpreter.command(__name__, _ONCE, os.getpid(), kind)
    try:
        response = subprocess.check_output(command, input=commands)
    except (OSError, subprocess.CalledProcessError) as error:
        return FAILED, f"nftables: an additional helper process failed: {error}".encode()
    return response[0], response[1:]


def _serve_one_request(helper_pid: int, kind: int) -> None:
    """The other side of `_run_in_new_process`."""
    # When the helper dies, the daemon writes the rules again. This request must not overwrite them afterwards.
    libc.prctl(_PR_SET_PDEATHSIG, _SIGKILL, 0, 0, 0)
    commands = sys.stdin.buffer.read()
    if os.getppid() != helper_pid:
        return
    name_thread()
    # Nothing that the library or its extensions print may become a part of the response.
    with open(os.dup(sys.stdout.fileno()), "wb") as response:
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        status, body = _LibraryContext(_load_library()).run(kind, commands)
        response.write(bytes([status]) + body)


class _Server:
    """Serves each context in a new thread, because a network namespace is a property of a thread."""

    def __init__(self) -> None:
        self._library: ctypes.CDLL | None = None
        self._free_slots = threading.Semaphore(CONTEXTS_MAX)
        self._library_lock = threading.Lock()
        """Held for every call of the library, whose contexts share global variables.

        One is the generation of the rules, which differs between namespaces. A command reads the rules again whenever
        that variable changes, so concurrent commands would restart each other without a limit. Another is the cache of
        link names, which every command and `nft_ctx_free` release.
        """
        self._request_began_s: float | None = None
        """When the running request got the lock, on the monotonic clock."""

    def enter_namespace(self, namespace: int) -> None:
        """Move the calling thread to a network namespace, and close the descriptor. Raises OSError."""
        try:
            # setns() needs privileges even for the current namespace, and `shoal doctor` may run without them.
            current = os.path.samestat(os.fstat(namespace), os.stat("/proc/thread-self/ns/net"))
            if not current:
                os.setns(namespace, os.CLONE_NEWNET)
        finally:
            os.close(namespace)

    def run(self, control: socket.socket) -> None:
        """Returns when the daemon has closed `control`."""
        waiting = select.poll()
        waiting.register(control, select.POLLIN)
        while True:
            self._free_slots.acquire()
            # glibc keeps what the threads of closed contexts have freed. Other C libraries lack the function.
            if not waiting.poll(IDLE_MS) and hasattr(libc, "malloc_trim"):
                libc.malloc_trim(0)
            message, descriptors, _, _ = socket.recv_fds(control, 1, 2)
            if not message:
                return
            threading.Thread(target=self._serve_connection, args=descriptors, daemon=True).start()

    def _serve_connection(self, descriptor: int, namespace: int) -> None:
        name_thread()
        try:
            with socket.socket(fileno=descriptor) as connection:
                problem = self._prepare_thread(namespace)
                if problem:
                    send_frame(connection, FAILED, problem.encode())
                else:
                    self._serve_context(connection)
        except OSError:
            pass  # the daemon has closed the connection
        finally:
            self._free_slots.release()

    def _prepare_thread(self, namespace: int) -> str:
        """Enter the namespace and load the library. Returns the error message, if any."""
        try:
            self.enter_namespace(namespace)
        except OSError as error:
            return f"nftables: failed to enter the network namespace: {error.strerror}"
        try:
            self._library = self._library or _load_library()
        except OSError as error:
            return f"libnftables is not installed: {error}"
        return ""

    def _acquire_unless_slow(self) -> bool:
        """Wait for the library's lock. Returns False, without the lock, once its holder has run for SLOW_REQUEST_S.

        The holder's time counts, not the caller's: more processes would only add load where many short requests wait.
        """
        while True:
            began_s = self._request_began_s
            running_s = 0.0 if began_s is None else time.monotonic() - began_s
            if running_s >= SLOW_REQUEST_S:
                return False
            if self._library_lock.acquire(timeout=SLOW_REQUEST_S - running_s):
                return True

    def _serve_context(self, connection: socket.socket) -> None:
        assert self._library is not None
        context: _LibraryContext | None = None
        # `shoal doctor` opens a context to see whether the kernel has nftables. A busy library has shown that already.
        if self._library_lock.acquire(blocking=False):
            try:
                context = _LibraryContext(self._library)
            finally:
                self._library_lock.release()
        try:
            send_frame(connection, OK, b"")
            while True:
                kind, commands = receive_frame(connection)
                if self._acquire_unless_slow():
                    self._request_began_s = time.monotonic()
                    try:
                        context = context or _LibraryContext(self._library)
                        response = context.run(kind, commands)
                    finally:
                        self._request_began_s = None
                        self._library_lock.release()
                else:
                    response = _run_in_new_process(kind, commands)
                send_frame(connection, *response)
        finally:
            if context is not None:
                with self._library_lock:
                    duplicates = context.free()
                for descriptor in duplicates:
                    os.close(descriptor)


def _serve_daemon(control: int, namespace: int) -> None:
    limit_arenas(1)
    server = _Server()
    server.enter_namespace(namespace)
    server.run(socket.socket(fileno=control))
    os._exit(0)  # threads may still be inside the library


def main(*arguments: str) -> None:
    if arguments[0] == _ONCE:
        _serve_one_request(*map(int, arguments[1:]))
    else:
        _serve_daemon(*map(int, arguments))
