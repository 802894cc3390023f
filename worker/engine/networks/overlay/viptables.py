"""The load balancer tables in the namespaces of this host's containers.

All containers on a network have the same elements in the same slots. So a change is encoded once, and costs each
container one system call. A table is replaced as a whole only if it has missed a change, needs larger chains, or was
changed by another program.
"""

import contextlib
import logging
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import NamedTuple

from api.errors import Internal, ShoalError
from base.offload import Pool
from base.supervise import to_its_end
from worker.engine.networks import model
from worker.engine.networks.kernel import nftelements
from worker.engine.networks.kernel.conntrack import forget_backends, forget_ended, forget_unanswered
from worker.engine.networks.kernel.nft import apply_here, list_here, remove_here, tokenize
from worker.engine.networks.model import SandboxRecord
from worker.engine.networks.overlay import loadbalancer
from worker.engine.networks.overlay.loadbalancer import Backends
from worker.engine.networks.overlay.state import (
    Effect,
    OverlayState,
    addresses_on_silent_nodes,
    changed_backends,
    ended_tasks,
)
from worker.engine.syscalls import netns

log = logging.getLogger(__name__)

SOCKETS_MAX = 128
"""Open at the same time."""


class Change(NamedTuple):
    """Of one network's VIPs, and the addresses whose tracked connections are to be deleted."""

    before: Backends
    after: Backends
    left: Collection[str] = ()
    """No longer backends: UDP flows."""
    ended: Collection[str] = ()
    """No longer tasks: all flows."""
    dead: Collection[str] = ()
    """On silent nodes: unanswered flows."""


@dataclass
class _Table:
    sandbox: SandboxRecord
    networks: Sequence[str] = ()
    slots: int = 0
    ipv6: bool = False
    missed: int = 0
    """How many planned changes it lacks."""
    generation: int | None = None
    """That of the namespace, unless another program has used nftables there."""


@dataclass
class _Step:
    """What a change means for the containers on one set of networks."""

    changes: Sequence[Change]
    encoded: bytes = b""
    slots: int = 0
    """That a table needs; 0 if all tables have to be replaced."""


class VipTables:
    """Not safe for concurrent use."""

    def __init__(self, state: OverlayState, pool: Pool, sandboxes: Callable[[], Collection[SandboxRecord]]) -> None:
        self._state = state
        self._pool = pool
        self._sandboxes = sandboxes
        self._backends: dict[str, dict[str, tuple[str, ...]]] = {}
        """By network and VIP, in the order of their slots."""
        self._tables: dict[str, _Table] = {}
        """By sandbox id."""

    def __contains__(self, sandbox_id: str) -> bool:
        return sandbox_id in self._tables

    def sandboxes(self) -> list[SandboxRecord]:
        return [table.sandbox for table in self._tables.values()]

    def networks_of(self, sandbox: SandboxRecord) -> list[str]:
        """The networks on which a container can reach VIPs. The ingress network serves only the routing mesh."""
        if sandbox.container_id == model.INGRESS_SANDBOX:
            return []
        known = (self._state.networks.get(endpoint.network_id) for endpoint in sandbox.endpoints if endpoint.overlay)
        return [network.id for network in known if network is not None and not network.ingress]

    # --- changes of services --------------------------------------------------------------------------------------

    def plan(self, effect: Effect) -> dict[str, Change]:
        """Call right after each change of the state. Returns the argument of `write`."""
        changes = {}
        for network_id in effect.touched | effect.removed.keys():
            network = self._state.networks.get(network_id) or effect.removed.get(network_id)
            if network is None or network.ingress:
                continue
            old, new = changed_backends(effect, [network_id])
            before, after, *_ = self._set_vips(network_id, {*old, *new}, new)
            ended = ended_tasks(effect, [network_id])
            left = {backend for vip, had in before.items() for backend in set(had).difference(after.get(vip, ()))}
            dead = addresses_on_silent_nodes(effect.changes_on(network_id)[1], left) if left else ()
            if before != after or ended:
                changes[network_id] = Change(before, after, left - ended, ended, dead)
        return self._plan_changes(changes)

    def plan_all(self) -> dict[str, Change]:
        """The same from the whole state. It finds a change only after two services had the same VIP for a moment."""
        changes = {}
        for network in self._state.networks.values():
            if not network.ingress:
                wanted = self._state.backends_of([network.id])
                change = self._set_vips(network.id, {*wanted, *self._backends.get(network.id, ())}, wanted)
                if change.before != change.after:
                    changes[network.id] = change
        return self._plan_changes(changes)

    def _set_vips(self, network_id: str, vips: Collection[str], wanted: Backends) -> Change:
        backends = self._backends.pop(network_id, {})
        before = {vip: backends.pop(vip) for vip in vips if vip in backends}
        after = {vip: loadbalancer.keep_slot_order(before.get(vip, ()), targets) for vip, targets in wanted.items()}
        backends |= after
        if backends:
            self._backends[network_id] = backends
        return Change(before, after)

    def _plan_changes(self, changes: dict[str, Change]) -> dict[str, Change]:
        if changes:
            for table in self._tables.values():
                table.missed += not changes.keys().isdisjoint(table.networks)
        return changes

    async def write(self, changes: dict[str, Change]) -> bool:
        """Bring all tables up to date. Returns whether the kernel has taken everything."""
        behind = [table for table in self._tables.values() if table.missed]
        steps: dict[tuple[Sequence[str], bool], _Step] = {}
        work = []
        for table in behind:
            key = table.networks, table.ipv6
            if key not in steps:
                steps[key] = _make_step(
                    [changes[network] for network in table.networks if network in changes], ipv6=table.ipv6
                )
            work.append((table, steps[key]))
        if work:
            await to_its_end(self._pool.run(_adjust_all, work))
        complete = True
        for table, step in work:
            try:
                if table.missed:
                    await self._replace_table(table, table.sandbox)
                    await self._pool.run(netns.call, Path(table.sandbox.netns), partial(_forget_flows, step))
            except (ShoalError, OSError) as error:
                if self._is_here(table.sandbox):  # else the container has just ended
                    log.error("failed to update load balancer container=%s error=%s", table.sandbox.container_id, error)
                    complete = False
        return complete

    # --- changes of containers ------------------------------------------------------------------------------------

    async def replace(self, sandbox: SandboxRecord) -> None:
        """Write a container's table, or remove it after the last overlay. Raises Internal, OSError."""
        if any(endpoint.overlay for endpoint in sandbox.endpoints):
            await self._replace_table(self._tables.setdefault(sandbox.id, _Table(sandbox)), sandbox)
        else:
            await self._pool.run(netns.call, Path(sandbox.netns), lambda: remove_here(loadbalancer.TABLE))
            self._tables.pop(sandbox.id, None)

    async def _replace_table(self, table: _Table, sandbox: SandboxRecord) -> None:
        table.sandbox, table.networks = sandbox, tuple(self.networks_of(sandbox))
        table.ipv6 |= any(endpoint.overlay and endpoint.address6 for endpoint in sandbox.endpoints)
        table.missed, table.generation = 2, None
        backends = self._wanted_backends(table)
        table.slots = loadbalancer.slots_for(backends.values())
        commands = loadbalancer.whole_client(backends, table.slots, ipv6=table.ipv6)

        def write() -> int:
            apply_here(commands)
            return nftelements.read_generation()

        table.generation = await to_its_end(self._pool.run(netns.call, Path(sandbox.netns), write))
        table.missed = 0

    def _wanted_backends(self, table: _Table) -> Backends:
        return {
            vip: backends
            for network_id in table.networks
            for vip, backends in self._backends.get(network_id, {}).items()
        }

    def forget_ended(self, sandbox: SandboxRecord) -> None:
        """Forget the table unless the container still has this sandbox."""
        if sandbox.id in self._tables and not self._is_here(sandbox):
            del self._tables[sandbox.id]

    def _is_here(self, sandbox: SandboxRecord) -> bool:
        return any(other.id == sandbox.id for other in self._sandboxes())

    # --- other programs -------------------------------------------------------------------------------------------

    async def changed_by_others(self) -> list[SandboxRecord]:
        """The containers in whose namespaces there have been more transactions than ours."""

        suspects = dict(self._tables)

        def compare(table: _Table) -> None:
            with contextlib.suppress(Internal, OSError):
                if not table.missed and table.generation == nftelements.read_generation():
                    del suspects[table.sandbox.id]

        visits = [(Path(table.sandbox.netns), partial(compare, table)) for table in suspects.values()]
        await self._pool.run(netns.visit, visits)
        return [table.sandbox for table in suspects.values()]

    async def check(self, sandbox: SandboxRecord) -> str:
        """Compare a table with the state, and repair it. Returns what was wrong. Raises Internal, OSError."""
        table = self._tables.get(sandbox.id)
        if table is None:
            return ""
        commands = loadbalancer.whole_client(self._wanted_backends(table), table.slots, ipv6=table.ipv6)
        names = [f"{family} {loadbalancer.TABLE}" for family in ("ip", "ip6")[: 1 + table.ipv6]]

        def list_expected() -> str:
            apply_here(commands)
            return list_here(*names)

        try:
            generation, listing = await self._pool.run(
                netns.call, Path(sandbox.netns), lambda: (nftelements.read_generation(), list_here(*names))
            )
            right = tokenize(await self._pool.run(netns.run_in_new_namespace, list_expected))
            if not table.missed and tokenize(listing) == right:
                table.generation = generation
                return ""
            await self._replace_table(table, table.sandbox)
        except OSError:
            if self._is_here(sandbox):
                raise
            return ""  # the container has just ended
        return "the table was not as it should be"


def _make_step(changes: Sequence[Change], *, ipv6: bool) -> _Step:
    before = {vip: backends for change in changes for vip, backends in change.before.items() if ipv6 or ":" not in vip}
    after = {vip: backends for change in changes for vip, backends in change.after.items() if ipv6 or ":" not in vip}
    try:
        encoded = nftelements.encode_transaction(loadbalancer.TABLE, *loadbalancer.diff_elements(before, after))
    except Internal:
        return _Step(changes)  # the replacement reports the invalid address
    return _Step(changes, encoded, loadbalancer.slots_for(after.values()) if changes else 0)


def _adjust_all(work: Sequence[tuple[_Table, _Step]]) -> None:
    """Blocking. A table keeps its `missed` if it has to be replaced. Sockets are closed in groups, because closing the
    first one waits until the kernel has freed the deleted elements."""
    for at in range(0, len(work), SOCKETS_MAX):
        with contextlib.ExitStack() as connections:
            netns.visit(
                (Path(table.sandbox.netns), partial(_adjust_elements, table, step, connections))
                for table, step in work[at : at + SOCKETS_MAX]
                if table.missed == 1 and 0 < step.slots <= table.slots
            )


def _adjust_elements(table: _Table, step: _Step, connections: contextlib.ExitStack) -> None:
    try:
        if step.encoded:
            nftelements.commit(connections.enter_context(nftelements.connect()), step.encoded)
            table.generation = table.generation and table.generation + 1
        _forget_flows(step)
    except (Internal, OSError) as error:
        log.warning(
            "failed to update load balancer, rewriting it container=%s error=%s", table.sandbox.container_id, error
        )
    else:
        table.missed = 0


def _forget_flows(step: _Step) -> None:
    for change in step.changes:
        if change.left or change.ended or change.dead:
            forget_backends(change.left)
            forget_ended(change.ended)
            forget_unanswered(change.dead)
