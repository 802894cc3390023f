"""Restores sandboxes when the daemon starts. Sandboxes of running containers are taken up again. Everything half-made
by a crash is removed."""

import logging
from collections.abc import Collection, Hashable, Sequence
from pathlib import Path

from msgspec.structs import replace

from api.errors import ShoalError
from worker.engine.database.records import Delete
from worker.engine.networks import model
from worker.engine.networks.deps import Deps
from worker.engine.networks.dns.resolver import EmbeddedResolver
from worker.engine.networks.model import SandboxRecord
from worker.engine.networks.ports import mapper as port_mapper
from worker.engine.networks.sandbox.join import Joiner

log = logging.getLogger(__name__)


class SandboxRestorer:
    """One per controller."""

    def __init__(self, deps: Deps, namespaces: Path, resolver: EmbeddedResolver, joiner: Joiner) -> None:
        self._deps = deps
        self._namespaces = namespaces
        self._resolver = resolver
        self._joiner = joiner

    async def load_sandboxes(self) -> None:
        """Read the records of all sandboxes, and hold the addresses and ports again."""
        stored = await self._deps.records.all(model.SANDBOXES, SandboxRecord)
        for sandbox in await self._drop_conflicting_records(list(stored.values())):
            self._deps.sandboxes.add_restored(sandbox)
            for port in sandbox.on_host:
                key, ports = (port.protocol, port.host_ip, port.host_port), self._deps.kernel.ports
                if ports.socket_of(*key) is None and not ports.reserve_after_restart(*key):
                    log.warning("published port is also used by another program port=%s", port.host_port)

    async def _drop_conflicting_records(self, stored: Sequence[SandboxRecord]) -> list[SandboxRecord]:
        """The records that can all be true. A crash may leave two records for a container, port or address: a past
        run's record, without a namespace, and the present run's record. The past run's record is removed."""
        remaining = {record.id: record for record in stored}
        holders: dict[Hashable, str] = {}
        for record in stored:
            claims = _exclusive_claims(record)
            rivals = {holders[claim] for claim in claims if claim in holders} & remaining.keys()
            lost = {record.id} if rivals and not await self._deps.kernel.has_namespace(record) else rivals
            for past in map(remaining.pop, lost):
                log.info("sandbox of a past run removed container=%s", past.container_id[:12])
                await self._deps.kernel.links_gone(past)
                await self._deps.records.write(Delete(model.SANDBOXES, past.id), transient=True)
            if record.id in remaining:
                holders |= dict.fromkeys(claims, record.id)
        return list(remaining.values())

    async def networks(self) -> None:
        """Bridges and rules as the records say. Raises for a predefined network; failures of user networks are
        logged."""
        for record in self._deps.catalog.with_links():
            try:
                await self._deps.kernel.ensure_network(record)
            except ShoalError as error:
                if record.predefined:
                    raise
                log.error("link could not be restored network=%s error=%s", record.name, error)
        await self._deps.kernel.rules.write()

    async def reconcile(self, running: Collection[str]) -> None:
        """Keep the sandboxes of `running` and the ingress sandbox, and remove all other sandboxes."""
        await self._resolver.begin_handover()
        for record in list(self._deps.sandboxes.all()):
            if record.container_id == model.INGRESS_SANDBOX:
                stays = bool(await self._deps.kernel.has_namespace(record))
            else:
                stays = record.container_id in running
            if not stays:
                await self._joiner.leave(record)
            elif record.owned and record.container_id != model.INGRESS_SANDBOX:
                await self._run_on(record)
        self._resolver.finish_handover()
        known = {record.netns for record in self._deps.sandboxes.all() if record.owned}
        await self._deps.kernel.sweep(self._namespaces, known)
        await self._deps.kernel.rules.write()

    async def _run_on(self, record: SandboxRecord) -> None:
        """Take up the sandbox of a container that ran on without a daemon: only the DNS server has to be started again.
        An endpoint without a link was being made or removed when the daemon ended. Nobody has seen the endpoint yet, so
        the endpoint is removed."""
        if not await self._deps.kernel.has_namespace(record, running=True):
            log.warning("the network namespace no longer exists container=%s", record.container_id)
            return
        there = [endpoint for endpoint in record.endpoints if await self._deps.kernel.has_endpoint(record, endpoint)]
        if len(there) < len(record.endpoints):
            log.info("half-made endpoints removed container=%s", record.container_id[:12])
            rest = port_mapper.retarget_ports(replace(record, endpoints=tuple(there)))
            await self._joiner.leave(record, rest)
            record = rest
        if record.embedded_dns:
            await self._resolver.serve(record)


def _exclusive_claims(record: SandboxRecord) -> set[Hashable]:
    """Everything that no two sandboxes can share: the container, the ports of the host, the addresses."""
    ports = {(port.protocol, port.host_ip, port.host_port) for port in record.on_host}
    joiner = {(endpoint.network_id, address) for endpoint in record.endpoints for address in endpoint.addresses}
    return {record.container_id, *ports, *joiner}
