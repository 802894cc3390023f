"""Bounds on what readers can take of the daemon: connections, memory for responses, and time of the event loop."""

import asyncio
import logging
import time
import types
from collections.abc import AsyncIterator, Callable, Coroutine, Generator
from contextlib import asynccontextmanager
from typing import Any, Final

from api.server.access.identity import Identity

log = logging.getLogger(__name__)

CONNECTIONS_EACH: Final = 256
"""`docker stats` opens one for each container."""
CONNECTIONS_MAX: Final = 1024
RESPONSES_EACH: Final = 4
"""JSON documents that are being made or sent for one reader."""
SEARCHES_MAX: Final = 2
"""For all readers together; each has one at a time."""
LOOP_SHARE: Final = 0.2
"""Of the event loop's time, for all readers together."""
BURST_S: Final = 2.0
"""An idle reader saves up its share of this time."""
REQUEST_S: Final = 0.0005
"""What a request costs outside its handler."""
WARN_AGAIN_S: Final = 60.0


class Account:
    """Of one reader. It waits for its own excess, so it does not starve the other readers."""

    def __init__(self, accounts: dict[tuple[str, str], Account], searches: asyncio.Semaphore) -> None:
        self.transports: set[asyncio.BaseTransport] = set()
        self.responses = asyncio.Semaphore(RESPONSES_EACH)
        self.ready_s = 0.0
        """The monotonic time from which the reader is within its share again."""
        self._accounts = accounts
        self._turn = asyncio.Lock()
        self._own_search = asyncio.Lock()
        self._searches = searches

    @asynccontextmanager
    async def search(self) -> AsyncIterator[None]:
        async with self._own_search, self._searches:
            yield

    def charge(self, seconds: float) -> None:
        now = time.monotonic()
        sharing = 1 + sum(account.ready_s > now for account in self._accounts.values() if account is not self)
        self.ready_s = max(self.ready_s, now - BURST_S) + seconds * sharing / LOOP_SHARE

    async def wait(self) -> None:
        """Until the reader is within its share."""
        async with self._turn:
            while (excess := self.ready_s - time.monotonic()) > 0:
                await asyncio.sleep(excess)

    @types.coroutine
    def run_metered[T](self, work: Coroutine[Any, Any, T], may_pause: Callable[[], bool]) -> Generator[Any, None, T]:
        """Run `work`, and charge the time of each of its steps. Between steps it waits if it `may_pause`.

        That is elapsed time, not CPU time: on a busy host the daemon gets only a part of a core, and readers must not
        get all of that part.
        """
        error: BaseException | None = None
        while True:
            began = time.monotonic()
            try:
                awaited = work.send(None) if error is None else work.throw(error)
            except StopIteration as end:
                return end.value  # type: ignore[no-any-return]
            finally:
                self.charge(time.monotonic() - began)
            try:
                error = None
                yield awaited
                if may_pause():
                    yield from self.wait().__await__()
            except BaseException as thrown:  # noqa: BLE001 - passed on to `work`
                error = thrown


class ReaderLimits:
    """One per daemon."""

    def __init__(self) -> None:
        self._accounts: dict[tuple[str, str], Account] = {}
        self._searches = asyncio.Semaphore(SEARCHES_MAX)
        self._next_warning_s = 0.0

    def account_of(self, who: Identity) -> Account:
        # Most containers run as root, and one must not use up the connections of the others.
        key = (who.via, who.user) if who.uid is None or who.via == "container" else ("uid", str(who.uid))
        if key not in self._accounts:
            self._accounts[key] = Account(self._accounts, self._searches)
        return self._accounts[key]

    def admit(self, who: Identity, transport: asyncio.BaseTransport) -> bool:
        """Count a new connection, unless it is one too many."""
        now = time.monotonic()
        for key, known in list(self._accounts.items()):
            known.transports = {other for other in known.transports if not other.is_closing()}
            if not known.transports and known.ready_s < now - BURST_S:
                del self._accounts[key]
        account = self.account_of(who)
        total = sum(len(known.transports) for known in self._accounts.values())
        if len(account.transports) >= CONNECTIONS_EACH or total >= CONNECTIONS_MAX:
            if now >= self._next_warning_s:
                log.warning("refusing connections of a reader that has too many user=%r via=%s", who.user, who.via)
                self._next_warning_s = now + WARN_AGAIN_S
            return False
        account.transports.add(transport)
        return True
