"""Creates, lists and removes networks for users."""

import asyncio
import contextlib
from collections.abc import Callable, Iterable, Mapping, Sequence

from msgspec.structs import replace

from api.errors import Conflict, Forbidden, NotFound, NotSupported
from api.rules.network.networkcheck import is_family_enabled
from api.types.network import OPTION_IPV4, OPTION_IPV6, Network, NetworkCreate, NetworkCreated
from base.ids import hex_id
from worker.engine.database.records import Delete, Put
from worker.engine.networks import macvlan, model
from worker.engine.networks.deps import Deps
from worker.engine.networks.filters import make_matcher
from worker.engine.networks.kernel import bridgeaddresses, links6
from worker.engine.networks.model import NetworkRecord
from worker.engine.networks.sandbox.release import Releaser
from worker.engine.networks.store import PREDEFINED, to_api_network

REMOVED_AT_ONCE = 32
"""Other changes of networks wait meanwhile."""


class NetworkService:
    """Backs the /networks endpoints, under the controller's lock of changes."""

    def __init__(self, deps: Deps, leaving: Releaser) -> None:
        self._deps = deps
        self._leaving = leaving

    async def create_requested(self, body: NetworkCreate) -> NetworkCreated:
        """`POST /networks/create`: the daemon's default options count where neither the request nor a configuration
        network has an option."""
        defaults = self._deps.config.default_options.get(body.driver or "bridge")
        if defaults and body.config_from is None:
            body = replace(
                body,
                options={**defaults, **(body.options or {})},
                enable_ipv4=is_family_enabled(body.enable_ipv4, defaults, OPTION_IPV4),
                enable_ipv6=is_family_enabled(body.enable_ipv6, defaults, OPTION_IPV6),
            )
        return await self.create(body)

    async def make_for_swarm(self, network_id: str, body: NetworkCreate) -> None:
        """Make a network that the swarm's managers know, on this node; idempotent. An unused network that had the same
        name before goes."""
        if network_id in self._deps.catalog.networks:
            return
        before = self._deps.catalog.find_by_name(body.name)
        if before is not None and before.for_swarm:
            await self.remove(before.id, by_swarm=True)
        await self.create(body, network_id)

    async def create(self, body: NetworkCreate, network_id: str = "") -> NetworkCreated:
        """Make a network. `network_id`: the swarm's id for it."""
        async with self._deps.changes:
            parents = macvlan.parent_candidates(self._deps.catalog.options_of(body))
            present = [parent for parent in parents if await self._deps.kernel.link_exists(parent)]
            record = self._deps.catalog.plan(
                body,
                network_id or hex_id(),
                self._deps.clock.now_ns(),
                self._deps.config.pools,
                await self._deps.kernel.routes(),
                present,
            )
            record = replace(record, for_swarm=bool(network_id))
            if not record.config_only:
                await self._check_host(record)
            await self._deps.records.write(Put(model.NETWORKS, record.id, record))
            self._deps.catalog.add(record)
            if not record.config_only:
                await self._create_in_kernel(record)
        self._deps.emit("create", record, "")
        return NetworkCreated(id=record.id)

    async def make_gateway(self, networks: Iterable[NetworkRecord]) -> bool:
        """Make the bridge between overlays and the world, if one of these networks needs the bridge and it does not
        exist. Returns whether it was made."""
        needed = any(record.is_overlay and not record.internal for record in networks)
        if not needed or self._deps.catalog.find_by_name(model.GATEWAY_NETWORK) is not None:
            return False
        with contextlib.suppress(Conflict):  # another container has just made the bridge
            await self.create(
                NetworkCreate(name=model.GATEWAY_NETWORK, check_duplicate=True, options={model.OPTION_ICC: "false"})
            )
        return True

    async def repair_bridges(self) -> str:
        """Give bridges their lost addresses back, except the one of `--bridge`, which is the user's. Returns what was
        wrong. Raises Conflict, OSError."""
        async with self._deps.changes:
            ours = (record for record in self._deps.catalog.bridges() if record.bridge != self._deps.config.bridge)
            records = [record for record in ours if record.bridge_address]
            wanted = [(record.bridge, record.bridge_address.partition("/")[0]) for record in records]
            lacking = await asyncio.to_thread(bridgeaddresses.find_missing_addresses, wanted)
            for record in records:
                if record.bridge in lacking:
                    await self._deps.kernel.ensure_network(record)
        return f"no address on {', '.join(sorted(lacking))}" if lacking else ""

    async def _check_host(self, record: NetworkRecord) -> None:
        if record.ipv6 and not links6.is_ipv6_usable():
            raise NotSupported("EnableIPv6: IPv6 is switched off on this host (net.ipv6.conf.all.disable_ipv6)")
        if record.bridge and await self._deps.kernel.link_exists(record.bridge):
            raise Conflict(f"bridge name {record.bridge} is already used by a link of the host")

    async def _create_in_kernel(self, record: NetworkRecord) -> None:
        try:
            await self._deps.kernel.ensure_network(record)
            await self._deps.kernel.rules.write()
            await self._deps.kernel.forget_networks(record)
        except BaseException:
            await self._remove_networks(record)
            raise

    async def _remove_networks(self, *records: NetworkRecord) -> None:
        for record in records:
            self._deps.catalog.drop(record.id)
        with_links = [record for record in records if not record.config_only]
        if with_links:
            await self._deps.kernel.rules.write()
            await self._deps.kernel.remove_networks(with_links)
            await self._deps.kernel.forget_networks(*with_links)
        await self._deps.records.write(*(Delete(model.NETWORKS, record.id) for record in records))

    async def remove(self, ref: str, *, by_swarm: bool = False) -> None:
        """`DELETE /networks/{id}`. Raises NotFound, Forbidden (predefined, the swarm's, or in use)."""
        async with self._deps.changes:
            record = await self._require_removable(ref, by_swarm=by_swarm)
            await self._remove_networks(record)
        self._deps.emit("destroy", record, "")

    async def prune(self, networks: Sequence[str]) -> list[str]:
        """Remove these networks, except those in use or gone meanwhile. Returns the ids of the removed networks. The
        host's rules are written once for many networks: they grow with the number of networks."""
        gone: list[NetworkRecord] = []
        for start in range(0, len(networks), REMOVED_AT_ONCE):
            async with self._deps.changes:
                unused = []
                for network in networks[start : start + REMOVED_AT_ONCE]:
                    with contextlib.suppress(Conflict, Forbidden, NotFound):
                        unused.append(await self._require_removable(network))
                if unused:
                    await self._remove_networks(*unused)
            gone += unused
        for record in gone:
            self._deps.emit("destroy", record, "")
        return [record.id for record in gone]

    async def _require_removable(self, ref: str, *, by_swarm: bool = False) -> NetworkRecord:
        record = self._deps.catalog.resolve(ref)
        if self._is_in_use(record):
            await self._leaving.over()
        members = [
            (sandbox.container_name, endpoint)
            for sandbox in self._deps.sandboxes.all()
            for endpoint in sandbox.endpoints
            if endpoint.network_id == record.id
        ]
        self._deps.catalog.check_removal(record, in_use=self._is_in_use(record), members=members, by_swarm=by_swarm)
        return record

    def _is_in_use(self, record: NetworkRecord) -> bool:
        catalog = self._deps.catalog
        subnet = catalog.subnets.get(record.id) or catalog.subnets6.get(record.id)
        return subnet is not None and bool(subnet.used)

    def inspect(self, ref: str) -> Network:
        """`GET /networks/{id}`. Raises NotFound."""
        return to_api_network(self._deps.catalog.resolve(ref), self._deps.sandboxes.all())

    def list(self, filters: Mapping[str, Sequence[str]]) -> list[Network]:
        """`GET /networks`, predefined ones first."""
        used = {endpoint.network_id for sandbox in self._deps.sandboxes.all() for endpoint in sandbox.endpoints}
        wanted: Callable[[NetworkRecord], bool] = make_matcher(filters, lambda record: record.id in used)
        order = sorted(self._deps.catalog.networks.values(), key=lambda one: (one.name not in PREDEFINED, one.name))
        return [to_api_network(record, self._deps.sandboxes.all()) for record in order if wanted(record)]
