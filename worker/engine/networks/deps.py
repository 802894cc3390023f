"""Shared parts of the network controller."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

import msgspec

from base.clock import Clock
from base.locks import KeyedLocks
from worker.engine.database.records import Records
from worker.engine.networks.config import NetworkConfig
from worker.engine.networks.model import NetworkRecord
from worker.engine.networks.sandbox.netns import Plumbing
from worker.engine.networks.sandbox.store import SandboxBook
from worker.engine.networks.store import Catalog

FAILED = "failed to set up container networking"


class Kit(msgspec.Struct, frozen=True):
    """The parts that the classes of the controller share."""

    records: Records
    catalog: Catalog
    book: SandboxBook
    plumbing: Plumbing
    config: NetworkConfig
    clock: Clock
    turns: KeyedLocks
    """One lock for each container id: the changes of a container's networks run one after the other. Taken before
    `changes`."""
    changes: asyncio.Lock
    """Held while the set of networks changes, and while a running container joins or leaves a network."""
    tell: Callable[[str, NetworkRecord, str], None]
    """Publishes an event: action, network, container id."""
