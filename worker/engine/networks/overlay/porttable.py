"""A table of the routing mesh in the kernel: that of the host, or that of the ingress sandbox."""

import logging
from collections.abc import Awaitable, Callable
from pathlib import Path

from api.errors import Internal
from base.incremental import Merged
from base.offload import Pool
from worker.engine.networks.kernel import nftelements
from worker.engine.networks.kernel.nft import apply_here, is_as_written
from worker.engine.networks.overlay import loadbalancer
from worker.engine.networks.overlay.loadbalancer import Entrance, Publications, Target
from worker.engine.syscalls import netns

log = logging.getLogger(__name__)


class PortTable:
    """Not safe for concurrent use. A `namespace` of None is the host's."""

    def __init__(self, name: str, whole: Callable[[Publications, int], str], pool: Pool) -> None:
        """`whole`: the commands that replace the table, from its targets and its number of slots. `pool` has one
        thread, so that a write stays in order when its caller is cancelled."""
        self.written = False
        """While False, the next `write` replaces the table."""
        self._name = name
        self._whole = whole
        self._pool = pool
        self._targets: dict[Entrance, tuple[Target, ...]] = {}
        self._slots = 0
        self._verified: int | None = None
        """The namespace's generation at the last comparison."""

    async def write(
        self,
        namespace: Path | None,
        wanted: Merged[Entrance, list[Target]],
        before_replacing: Callable[[], Awaitable[object]] | None = None,
    ) -> tuple[Publications, Publications]:
        """Returns the changed ports as they were and as they are. After a replacement of the table the unchanged ports
        count as new, because it may have been missing. Raises Internal, OSError."""
        changed = wanted.take_changed()
        before = {key: self._targets.pop(key) for key in changed if key in self._targets}
        after = {
            key: loadbalancer.keep_slot_order(before.get(key, ()), wanted.values[key])
            for key in changed
            if key in wanted.values
        }
        self._targets |= after
        known, self.written = self.written, False
        fits = known and loadbalancer.slots_for(after.values()) <= self._slots
        if not (fits and await self._adjust_elements(namespace, before, after)):
            if before_replacing is not None:
                await before_replacing()
            self._slots, self._verified = loadbalancer.slots_for(self._targets.values()), None
            commands = self._whole(self._targets, self._slots)
            await self._run_in_namespace(namespace, lambda: apply_here(commands))
            before, after = before if known else {}, self._targets
        self.written = True
        return before, after

    async def _adjust_elements(self, namespace: Path | None, before: Publications, after: Publications) -> bool:
        if encoded := nftelements.encode_transaction(self._name, *loadbalancer.diff_elements(before, after)):
            try:
                await self._run_in_namespace(namespace, lambda: nftelements.commit_here(encoded))
            except Internal as error:
                log.warning(
                    "failed to update the routing mesh, rewriting its table table=%s error=%s", self._name, error
                )
                return False
        return True

    async def is_intact(self, namespace: Path | None) -> bool:
        """Compare the kernel's table with the last write. After a difference, the next `write` replaces the table."""
        if not self.written:
            return True
        generation = await self._run_in_namespace(namespace, nftelements.read_generation)
        if self._verified != generation:
            commands = self._whole(self._targets, self._slots)
            self.written = await self._run_in_namespace(namespace, lambda: is_as_written(commands, f"ip {self._name}"))
            self._verified = generation
        return self.written

    async def _run_in_namespace[T](self, namespace: Path | None, work: Callable[[], T]) -> T:
        return await (self._pool.run(work) if namespace is None else self._pool.run(netns.call, namespace, work))
