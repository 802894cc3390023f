"""Ends the reservation of a `shoal node reboot` that was killed before its host shut down.

Otherwise the reserved members would run on without counting as serving, and hold up every update of their services.
"""

import logging
from collections.abc import Collection
from functools import partial
from typing import Final

from msgspec.structs import replace

from api.types.nodelabels import STOPPING_MEMBERS_LABEL
from api.types.objects import Node
from manager.store.store import Batch, Store
from manager.store.transitions import Component

log = logging.getLogger(__name__)

LOOK_S: Final = 10.0
EXPIRY_S: Final = 600.0
"""The command shuts the host down within seconds of its reservation, and the daemon then announces its stop."""


async def run(store: Store) -> None:
    """On the leader, until cancelled. A new leader counts from its own start, which can only prolong a reservation."""
    first_seen: dict[tuple[str, str], float] = {}
    async with store.watch(("nodes",)) as watch:
        while True:
            now = store.clock.monotonic()
            present = (_reservation_of(node) for node in store.view().all(Node))
            first_seen = {reservation: first_seen.get(reservation, now) for reservation in present if reservation[1]}
            if expired := [reservation for reservation, since in first_seen.items() if now - since >= EXPIRY_S]:
                await store.update(Component.MANAGER, partial(_remove_labels, expired))
            batch = await watch.next(LOOK_S if first_seen else None)
            # A repeated command removes the label and sets the same value again, which gets the whole time.
            released = {change.id for change in batch.changes if change.new and not _reservation_of(change.new)[1]}
            for reservation in list(first_seen):
                if batch.rescan or reservation[0] in released:
                    del first_seen[reservation]


def _reservation_of(node: Node) -> tuple[str, str]:
    return node.id, node.spec.labels.get(STOPPING_MEMBERS_LABEL, "")


def _remove_labels(expired: Collection[tuple[str, str]], batch: Batch) -> None:
    for node in batch.view.all(Node):
        if _reservation_of(node) in expired:
            log.warning("the reservation of a reboot has expired node=%s", node.id)
            labels = {name: value for name, value in node.spec.labels.items() if name != STOPPING_MEMBERS_LABEL}
            batch.put(replace(node, spec=replace(node.spec, labels=labels)))
