"""Holds the lock of a stack, and records the holder's revision."""

import contextlib
import getpass
import os
import secrets
import signal
import socket
import threading
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import Final

import msgspec

from api.client.client import Client, segment
from api.errors import Conflict, InvalidArgument, ShoalError
from api.types.stacks import LOCK_S, LockBody, ResultBody, RevisionBody, RevisionNumber, StackHistory
from cli import output
from cli.swarm.common.polling import Poll
from cli.swarm.common.retry import call_with_retries

RENEW_S: Final = LOCK_S / 6
POLL_S: Final = 0.5
RELEASE_S: Final = 5.0


def stack_path(stack: str) -> str:
    if not stack:
        raise InvalidArgument("the stack's name is empty: shoal ls lists the names")
    return f"/swarm/stacks/{segment(stack)}"


def history_of(client: Client, stack: str) -> StackHistory:
    """With specs."""
    return call_with_retries(lambda: client.get(f"{stack_path(stack)}/revisions", StackHistory, specs=True))


class Lock:
    """Does nothing until `acquire` has succeeded, so also in a dry run."""

    def __init__(self, client: Client, stack: str) -> None:
        self._client, self._path = client, stack_path(stack)
        self.token = secrets.token_hex(16)
        self._held = self._begun = False
        self._stop_renewals = threading.Event()
        self.revision = 0
        """The number of the one that this client has begun."""
        self.has_takeover = False
        """The leader gives that revision's verdict if this client goes."""

    def acquire(self, timeout_s: float) -> None:
        """Raises Conflict if another deployment keeps the lock."""
        poll = Poll(timeout_s, POLL_S)
        while True:
            try:
                call_with_retries(self.request)
                break
            except Conflict as error:
                if poll.expired:
                    raise Conflict(f"nothing was deployed: {error.message}. Try again later") from None
                poll.note(f"waiting: {error.message}")
            poll.pause()
        self._hold()

    def request(self) -> None:
        """One attempt of `acquire`."""
        self._client.request("POST", f"{self._path}/lock", LockBody(token=self.token, holder=_describe_user()))

    def adopt(self, token: str) -> None:
        """For a lock that the leader has taken, with its revision."""
        self.token = token
        self._begun = self.has_takeover = True
        self._hold()

    def _hold(self) -> None:
        self._held = True
        self._start_renewals(RENEW_S)

    def restart_renewals(self) -> None:
        """After a switch of managers. A renewal may wait for the earlier one for longer than the lock lasts."""
        if self._held:
            self._start_renewals(0)

    def _start_renewals(self, delay_s: float) -> None:
        self._stop_renewals.set()
        self._stop_renewals = threading.Event()
        renew = partial(self._renew_periodically, self._stop_renewals, delay_s)
        threading.Thread(target=renew, name="lock", daemon=True).start()

    def _renew_periodically(self, stop: threading.Event, delay_s: float) -> None:
        """On connections of its own. `confirm` reports a lost lock."""
        body = msgspec.json.encode(LockBody(token=self.token, renew=True))
        while not stop.wait(delay_s):
            delay_s = RENEW_S
            with contextlib.suppress(ShoalError):
                self._client.upload(f"{self._path}/lock", [body], "application/json")

    def confirm(self) -> None:
        """Before each change. Raises Conflict if another deployment has taken over."""
        if self._held:
            call_with_retries(
                lambda: self._client.request("POST", f"{self._path}/lock", LockBody(token=self.token, renew=True))
            )

    def begin_revision(self, body: RevisionBody) -> None:
        body.token = self.token
        if self._held:
            try:
                begun = call_with_retries(lambda: self._client.post(f"{self._path}/revisions", RevisionNumber, body))
                self._begun = True
                self.revision, self.has_takeover = begun.number, begun.has_takeover
            except InvalidArgument as error:
                output.warn(f"this deployment is not recorded: {error.message}")

    def is_lost(self) -> bool:
        """Whether another holder is known to have taken over."""
        try:
            self.confirm()
        except ShoalError as error:
            return isinstance(error, Conflict)
        return False

    def finish(self, body: ResultBody) -> None:
        """A failure here does not change the deployment's result."""
        body.token = self.token
        if self._begun:
            try:
                call_with_retries(lambda: self._client.post(f"{self._path}/result", RevisionNumber, body))
            except ShoalError as error:
                output.warn(f"failed to record the result of this deployment: {error.message}")

    def release(self, *, is_requested: bool = False) -> None:
        """`is_requested`: a request for the lock may have succeeded unseen."""
        self._stop_renewals.set()
        if self._held or is_requested:
            with contextlib.suppress(ShoalError), self._client.timeout(RELEASE_S):  # it also expires
                self._client.request("DELETE", f"{self._path}/lock", token=self.token)


@contextlib.contextmanager
def hold_lock(
    client: Client, stack: str, *, timeout_s: float, dry_run: bool, reads: Sequence[Callable[[], object]] = ()
) -> Iterator[Lock]:
    """Within the block, SIGTERM acts like Ctrl-C, so that a cancelled CI job releases the lock.

    `reads`: those with which the block begins, as for `Client.read_ahead`. They follow the first request for the lock,
    and a second request discards their responses. So none is older than the lock.
    """
    lock, is_requested = Lock(client, stack), False
    handler = signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        with client.read_ahead(reads if dry_run else [lock.request, *reads]):
            if not dry_run:
                lock.acquire(timeout_s)
            yield lock
    except KeyboardInterrupt:
        is_requested = not dry_run
        raise
    finally:
        lock.release(is_requested=is_requested)
        signal.signal(signal.SIGTERM, handler)


def _describe_user() -> str:
    try:
        name = getpass.getuser()
    except KeyError, OSError:  # a CI container may have no entry for its user
        name = f"uid {os.getuid()}"
    return output.make_printable(f"{name[:100]}@{socket.gethostname()[:64]}")
