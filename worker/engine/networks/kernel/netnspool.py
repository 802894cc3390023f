"""Network namespaces that are made ahead of time, while their containers are being created.

The kernel takes some milliseconds to make a namespace, and copies the host's settings for networks into it. So a spare
namespace is only good for a short time. Nothing but an open file holds it: after a crash nothing is left.
"""

import asyncio
import logging
from typing import BinaryIO

from base.offload import Pool
from base.supervise import TaskOwner, to_its_end
from worker.engine.networks.kernel import links

log = logging.getLogger(__name__)

GOOD_S = 1.0
"""The host's settings may change, so a namespace that nobody has taken by then is given up."""
SPARES_MAX = 8
"""Further containers wait for a namespace of their own."""


class NetnsPool:
    """Each is for the next container that starts."""

    def __init__(self) -> None:
        self._pool = Pool("spare-netns", 1)
        self._owner = TaskOwner("spare-namespaces")
        self._begun = 0
        """Namespaces that are being made."""
        self._ready: list[BinaryIO] = []

    def expect(self) -> None:
        """A container will soon need a namespace: make it in the background."""
        if self._begun + len(self._ready) < SPARES_MAX:
            self._begun += 1
            self._owner.spawn(self._keep_spare(), name="namespace")

    async def _keep_spare(self) -> None:
        try:
            spare = await to_its_end(self._pool.run(links.open_sandbox))
        except OSError as error:
            # the container's start meets the same error, and reports it
            log.debug("no spare namespace error=%s", error)
            return
        finally:
            self._begun -= 1
        self._ready.append(spare)
        try:
            await asyncio.sleep(GOOD_S)
        finally:
            if spare in self._ready:
                self._ready.remove(spare)
                spare.close()

    def take(self) -> BinaryIO | None:
        """A namespace with loopback up, if there is one. The caller closes the file."""
        return self._ready.pop(0) if self._ready else None

    async def close(self) -> None:
        await self._owner.close()
        await asyncio.to_thread(self._pool.close)
