"""The predefined networks: host, none, and the default bridge, which keeps its subnet while containers use it."""

import logging
import re
from ipaddress import (
    IPv4Address,
    IPv4Interface,
    IPv4Network,
    IPv6Address,
    IPv6Interface,
    IPv6Network,
    ip_address,
    ip_interface,
)

from msgspec.structs import replace

from api.errors import InvalidArgument, ShoalError
from api.rules.network.ipam import Subnet, choose_subnet, make_subnet, make_subnet6
from api.types.network import OPTION_MTU, IPAMConfig
from base.ids import hex_id
from worker.engine.database.records import Delete, Put
from worker.engine.networks import model, subnets
from worker.engine.networks.deps import Deps
from worker.engine.networks.model import NetworkRecord, PoolRecord

log = logging.getLogger(__name__)

NO_BRIDGE = "none"
OWN_NAME = re.compile("shoal[0-9]+")
"""Names of default bridges that the engine has chosen."""


class Predefined:
    """Makes the records of the predefined networks. Their links are made with those of all networks."""

    def __init__(self, deps: Deps) -> None:
        self._deps = deps
        self.pending: list[str] = []
        """The settings of the default bridge that wait because containers use it."""

    async def make(self) -> None:
        """Make missing networks. Replace the default bridge if it no longer fits and no container uses it. Call this
        before the links and rules are written."""
        for name, driver in (("host", "host"), ("none", "null")):
            if self._deps.catalog.find_by_name(name) is None:
                await self._save(
                    NetworkRecord(id=hex_id(), name=name, driver=driver, created_ns=self._deps.clock.now_ns())
                )
        known = self._deps.catalog.find_by_name("bridge")
        unwanted, self.pending = self._deps.config.bridge == NO_BRIDGE, []
        if known is None:
            if not unwanted:
                await self._save(await self._default_bridge(None))
            return
        misfits = ["bridge"] if unwanted else await self._find_mismatched_settings(known)
        if not misfits or self._is_in_use(known):
            self.pending = misfits
            if not self._mutable_options().items() <= known.options.items():
                changed = replace(known, options={**known.options, **self._mutable_options()})
                await self._deps.records.write(Put(model.NETWORKS, changed.id, changed))
                self._deps.catalog.update(changed)
        elif unwanted:
            await self._remove_network_and_link(known)
            await self._deps.records.write(Delete(model.NETWORKS, known.id))
        else:
            await self._save(await self._default_bridge(known))

    async def remove_unused_at_shutdown(self) -> None:
        """At the daemon's end, remove the default bridge if no container uses it, and rules without a purpose. The
        record stays, so the network will be the same at the next start."""
        known = self._deps.catalog.find_by_name("bridge")
        if known is None or self._is_in_use(known):
            return
        await self._remove_network_and_link(known)
        await self._deps.kernel.rules.write()

    def _is_in_use(self, known: NetworkRecord) -> bool:
        return any(
            endpoint.network_id == known.id for sandbox in self._deps.sandboxes.all() for endpoint in sandbox.endpoints
        )

    async def _remove_network_and_link(self, known: NetworkRecord) -> None:
        """Remove the network, and its link if this engine has made it and no other engine uses it."""
        self._deps.catalog.drop(known.id)
        alone = all(str(network) == known.subnet for network in await self._subnets_on(known.bridge))
        if alone and await self._is_own(known.bridge):
            await self._deps.kernel.remove_link(known.bridge)
        elif await self._deps.kernel.link_exists(known.bridge):
            log.info("the link of the former default bridge is left as it is link=%s", known.bridge)

    async def _is_own(self, link: str) -> bool:
        """A bridge that `--bridge` has only named is the administrator's, and may hold the host's uplink."""
        kernel, config = self._deps.kernel, self._deps.config
        if await kernel.has_made(link):
            return True
        # The first release recorded no owner on its bridges, and dockerd's bridge is handed over by a setting.
        inherited = bool(OWN_NAME.fullmatch(link)) or (config.owns_bridge and link == config.bridge)
        return inherited and not await kernel.is_anothers(link)

    async def _subnets_on(self, link: str) -> list[IPv4Network]:
        """Where a link leads."""
        return [network for name, network in await self._deps.kernel.routes() if name == link]

    async def _find_mismatched_settings(self, known: NetworkRecord) -> list[str]:
        """The settings that the default bridge does not have, and can get only by being replaced. `bip` also stands for
        a subnet that collides with a route of the host, and `bridge` for a link that another engine uses."""
        config = self._deps.config
        try:
            pool6 = await self._choose_ipv6_pool(known.id, known.pool6)
        except ShoalError:  # raised again when the bridge is replaced; until then its containers need the daemon
            return ["ipv6"]
        fits = {
            "mtu": known.mtu == config.mtu,
            "bip": await self._can_keep_subnet(known),
            "fixed-cidr": known.ip_range == config.fixed_cidr,
            "ipv6": known.ipv6 == (pool6 is not None),
            "bip6" if config.bip6 else "fixed-cidr-v6": known.ipv6 != (pool6 is not None) or known.pool6 == pool6,
            "default-gateway": known.auxiliary.get(model.AUXILIARY_GATEWAY, "") == config.default_gateway,
            "bridge": await self._can_keep_bridge(known),
        }
        return [name for name, fit in fits.items() if not fit]

    async def _can_keep_subnet(self, known: NetworkRecord) -> bool:
        if own := await self._own_address():
            return f"{known.gateway}/{known.subnet.partition('/')[2]}" == str(own)
        mine = self._deps.catalog.subnets[known.id].network
        return not any(
            mine.overlaps(network) for link, network in await self._deps.kernel.routes() if link != known.bridge
        )

    def _mutable_options(self) -> dict[str, str]:
        """The options that can change while containers run."""
        config = self._deps.config
        return {
            model.OPTION_ICC: str(config.icc).lower(),
            model.OPTION_MASQUERADE: str(config.ip_masq).lower(),
            model.OPTION_HOST_BINDING: config.ip,
        }

    async def _can_keep_bridge(self, known: NetworkRecord) -> bool:
        if self._deps.config.bridge:
            return known.bridge == self._deps.config.bridge
        there = await self._subnets_on(known.bridge)
        ours = not await self._deps.kernel.is_anothers(known.bridge) and (
            not there or IPv4Network(known.subnet) in there
        )
        return ours and bool(OWN_NAME.fullmatch(known.bridge))

    async def _own_address(self) -> IPv4Interface | None:
        """The configured address of the default bridge, or that of the user's own bridge."""
        config = self._deps.config
        if config.bip:
            return IPv4Interface(config.bip)
        own = await self._on_the_bridge(IPv4Interface, config.fixed_cidr)
        if own and config.owns_bridge and config.fixed_cidr:  # dockerd also widens its bridge for a wider range
            return IPv4Interface((own.ip, min(own.network.prefixlen, IPv4Network(config.fixed_cidr).prefixlen)))
        return own

    async def _on_the_bridge[Interface: (IPv4Interface, IPv6Interface)](
        self, family: type[Interface], fixed_cidr: str
    ) -> Interface | None:
        """The address of the user's own bridge whose subnet holds `fixed_cidr`, or else its first one."""
        bridge = self._deps.config.bridge
        addresses = await self._deps.kernel.addresses_of(bridge) if bridge else []
        of_family = [address for address in addresses if isinstance(address, family)]
        fitting = [address for address in of_family if fixed_cidr and ip_interface(fixed_cidr).ip in address.network]
        return next(iter(fitting if fixed_cidr and self._deps.config.owns_bridge else fitting or of_family), None)

    async def _free_name(self) -> str:
        """An unused name for a link."""
        number = 0
        while await self._deps.kernel.link_exists(f"shoal{number}"):
            number += 1
        return f"shoal{number}"

    async def _default_bridge(self, known: NetworkRecord | None) -> NetworkRecord:
        config = self._deps.config
        if known is not None:
            await self._remove_network_and_link(known)
        link = config.bridge or await self._free_name()
        if own := await self._own_address():
            subnet, gateway = own.network, own.ip
        elif config.fixed_cidr:
            subnet = IPv4Network(config.fixed_cidr)
            gateway = subnet[1]
        else:
            subnet = choose_subnet(config.pools, self._deps.catalog.taken_subnets(await self._deps.kernel.routes()))
            gateway = subnet[1]
        # raises if `fixed_cidr` is not part of the subnet
        checked = make_subnet(str(subnet), str(gateway), config.fixed_cidr)
        if config.owns_bridge:
            await self._deps.kernel.remove_addresses(link, but=IPv4Interface(f"{gateway}/{subnet.prefixlen}"))
        network_id = known.id if known else hex_id()
        pool6 = await self._choose_ipv6_pool(network_id, known.pool6 if known else None)
        if config.owns_bridge and pool6 is not None:
            await self._deps.kernel.remove_addresses(
                link, but=IPv6Interface((pool6.gateway, IPv6Network(pool6.subnet).prefixlen))
            )
        return NetworkRecord(
            id=network_id,
            name="bridge",
            driver="bridge",
            created_ns=known.created_ns if known else self._deps.clock.now_ns(),
            subnet=str(subnet),
            gateway=str(gateway),
            ip_range=config.fixed_cidr,
            auxiliary=_external_gateway_address(
                "default-gateway", model.AUXILIARY_GATEWAY, config.default_gateway, checked
            ),
            ipv6=pool6 is not None,
            pool6=pool6,
            bridge=link,
            options={
                model.OPTION_DEFAULT: "true",
                **self._mutable_options(),
                model.OPTION_NAME: link,
                OPTION_MTU: str(config.mtu),
            },
        )

    async def _choose_ipv6_pool(self, network_id: str, present: PoolRecord | None) -> PoolRecord | None:
        """The configured IPv6 subnet, or else the present one, or a free one. None for a bridge without IPv6."""
        config = self._deps.config
        if not (config.ipv6 or config.bip6 or config.fixed_cidr_v6):
            return None
        prepared = await self._on_the_bridge(IPv6Interface, config.fixed_cidr_v6)
        if prepared and config.fixed_cidr_v6 and not IPv6Network(config.fixed_cidr_v6).subnet_of(prepared.network):
            # As for IPv4, dockerd's bridge keeps its address and gets the wider range.
            wider = IPv6Interface((prepared.ip, IPv6Network(config.fixed_cidr_v6).prefixlen))
            prepared = wider if config.owns_bridge else None
        elif prepared and present and (present.subnet, present.gateway) == (str(prepared.network), str(prepared.ip)):
            prepared = prepared if present.ip_range else None  # it may be the address that this engine has set
        if own := IPv6Interface(config.bip6) if config.bip6 else prepared:
            ipam = IPAMConfig(subnet=str(own.network), gateway=str(own.ip), ip_range=config.fixed_cidr_v6)
        elif config.fixed_cidr_v6:
            ipam = IPAMConfig(subnet=config.fixed_cidr_v6)
        else:
            ipam = IPAMConfig(subnet=present.subnet if present else "", gateway=present.gateway if present else "")
        others = () if ipam.subnet else self._deps.catalog.subnets6.values()
        pool = subnets.choose_ipv6_pool(ipam, others, network_id, config.pools, enabled=True)
        assert pool is not None
        subnet = make_subnet6(pool.subnet, pool.gateway)
        way_out = _external_gateway_address(
            "default-gateway-v6", model.AUXILIARY_GATEWAY6, config.default_gateway_v6, subnet
        )
        return replace(pool, auxiliary=way_out)

    async def _save(self, record: NetworkRecord) -> None:
        await self._deps.records.write(Put(model.NETWORKS, record.id, record))
        self._deps.catalog.add(record)


def _external_gateway_address(
    flag: str, key: str, gateway: str, subnet: Subnet[IPv4Address] | Subnet[IPv6Address]
) -> dict[str, str]:
    """The auxiliary address of a default bridge whose containers use another host as their gateway. Raises
    InvalidArgument."""
    if not gateway:
        return {}
    address, network = ip_address(gateway), subnet.network
    if address not in network or address in (network.network_address, network.broadcast_address, subnet.gateway):
        raise InvalidArgument(
            f"{flag}: {gateway} can't be another host's on the default bridge, which has the subnet {network} and the "
            f"address {subnet.gateway}"
        )
    return {key: str(address)}
