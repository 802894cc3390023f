"""Releases endpoints after a container has left their networks. The kernel removes links some time after their
namespace. Only then are the addresses free for other containers, and the records gone."""

import asyncio

from base.supervise import TaskOwner
from worker.engine.database.records import Delete, Put
from worker.engine.networks import addresses, model
from worker.engine.networks.deps import Deps
from worker.engine.networks.model import SandboxRecord


class Releaser:
    """One per controller."""

    def __init__(self, deps: Deps) -> None:
        self._deps = deps
        self._owner = TaskOwner("leaving")
        self._tasks: dict[tuple[str, str], asyncio.Task[None]] = {}
        """By the ids of container and sandbox."""

    @property
    def has_pending(self) -> bool:
        """Whether addresses will be free soon."""
        return bool(self._tasks)

    def finish_in_background(self, record: SandboxRecord) -> None:
        """`finish` a whole sandbox in the background."""
        key = record.container_id, record.id
        task = self._tasks[key] = self._owner.spawn(self.finish(record), name=f"leave {record.id[:12]}")
        task.add_done_callback(lambda _: self._tasks.pop(key, None))

    async def finish(self, left: SandboxRecord, rest: SandboxRecord | None = None) -> None:
        """Wait until the links of `left` are gone, then free the addresses and write the record of the `rest`. Without
        a rest the sandbox's record is deleted."""
        await self._deps.kernel.links_gone(left)
        await self._deps.kernel.forget_flows_to(left)
        addresses.release(left.endpoints, self._deps.catalog)
        change = Delete(model.SANDBOXES, left.id) if rest is None else Put(model.SANDBOXES, rest.id, rest)
        await self._deps.records.write(change, transient=True)

    async def over(self, container_id: str = "") -> None:
        """Wait for all sandboxes that are leaving now, or for those of one container."""
        if tasks := [task for (container, _), task in self._tasks.items() if container_id in ("", container)]:
            await asyncio.wait(tasks)

    async def close(self) -> None:
        await self.over()
        await self._owner.close()
