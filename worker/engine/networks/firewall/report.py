"""Says which published ports the host's firewall keeps closed, and how to open them."""

import asyncio
from collections.abc import Collection

from api.errors import Internal
from api.types.firewall import PORT_RANGE, FilteredPort, NodeFirewall
from worker.engine.networks.firewall import firewalld, forwardchains, hints, trial
from worker.engine.networks.firewall.gate import Gate
from worker.engine.networks.firewall.gaterules import HostPort
from worker.engine.networks.kernel.nft import Nft


class FirewallReport:
    """One per daemon."""

    def __init__(self, gate: Gate, nft: Nft) -> None:
        self._gate = gate
        self._nft = nft
        self._lock = asyncio.Lock()

    async def describe(self, ports: Collection[HostPort]) -> NodeFirewall:
        """Raises Internal."""
        gate = self._gate
        async with self._lock:
            await gate.check()  # the user may have just turned the firewall on
            if gate.error:
                return NodeFirewall(error=gate.error)
            if not ports:
                return NodeFirewall()
            dropping_chains = await forwardchains.find_dropping(self._nft)
            if not gate.firewall:
                return NodeFirewall(dropping_chains=dropping_chains)
            try:
                links = await asyncio.to_thread(trial.find_filtered, gate.trial_table, ports, gate.outside)
            except OSError as error:
                raise Internal(f"cannot try the firewall: {error}") from error
        if not links:
            return NodeFirewall(dropping_chains=dropping_chains)
        zones = {link: await firewalld.zone_of(link) for link in set(links.values())}
        command_to_open = (await hints.read(gate.firewall, self._nft)).command_to_open
        by_port = {(str(port.number), port.protocol): zones[link] for port, link in links.items()}
        return NodeFirewall(
            filtered=[
                FilteredPort(
                    port=f"{number}/{protocol}",
                    command=command_to_open(number, protocol, zone),
                    range_command=command_to_open(PORT_RANGE, protocol, zone),
                )
                for (number, protocol), zone in by_port.items()
            ],
            dropping_chains=dropping_chains,
        )
