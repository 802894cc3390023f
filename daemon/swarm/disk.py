"""Changes the files of a membership off the event loop, where a slow `fsync` would stop heartbeats and the API."""

import asyncio
from collections.abc import Callable

from base.supervise import to_its_end


class Disk:
    """One call at a time and in order, because the files depend on each other: on the lock and on the certificate."""

    def __init__(self) -> None:
        self._lock = asyncio.Lock()

    async def run[**P, R](self, function: Callable[P, R], *args: P.args, **kwargs: P.kwargs) -> R:
        """A cancellation waits for the end, so that no write can follow the removal of the files."""

        async def in_turn() -> R:
            async with self._lock:
                return await asyncio.to_thread(function, *args, **kwargs)

        return await to_its_end(in_turn())
