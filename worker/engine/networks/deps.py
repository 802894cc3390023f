"""The dependencies shared by the parts of the network controller."""

import asyncio
from collections.abc import Callable

import msgspec

from base.clock import Clock
from base.locks import KeyedLocks
from worker.engine.database.records import Records
from worker.engine.networks.config import NetworkConfig
from worker.engine.networks.model import NetworkRecord
from worker.engine.networks.sandbox.netns import SandboxKernel
from worker.engine.networks.sandbox.store import SandboxStore
from worker.engine.networks.store import NetworkStore

FAILED = "failed to set up container networking"


class Deps(msgspec.Struct, frozen=True):
    """The parts that the classes of the controller share."""

    records: Records
    catalog: NetworkStore
    sandboxes: SandboxStore
    kernel: SandboxKernel
    config: NetworkConfig
    clock: Clock
    turns: KeyedLocks
    """One lock for each container id: the changes of a container's networks run one after the other. Taken before
    `changes`."""
    changes: asyncio.Lock
    """Held while the set of networks changes, and while a running container joins or leaves a network."""
    emit: Callable[[str, NetworkRecord, str], None]
    """Publishes an event: action, network, container id."""
