"""Applies the managers' plan, keeps the kernel in line with it, and reports the result.

The link and its rules outlive the daemon. After a boot they come from the stored plan, before any overlay exists.

Before it first routes a subnet into the link, the node looks for networks around it, and for TCP connections with
addresses there. A connection fails the link until WireGuard is off or `shoald` restarts. The key is made after these
checks, so a stored plan without a key has never passed them. After a boot, such a plan only drops plain VXLAN until the
managers send it again, because routes may be missing before that.
"""

import asyncio
import contextlib
import logging
from collections.abc import Callable
from ipaddress import IPv4Interface, IPv4Network
from pathlib import Path
from typing import Final

import msgspec
from msgspec.structs import replace

from api.errors import Conflict, Internal, ShoalError
from api.types.wireguard import LINK, Phase, WireGuardPlan, WireGuardReport, firewall_hint
from base import decoding
from base.atomicfile import write_durably
from base.offload import Pool
from base.supervise import OnFailure, TaskOwner, to_its_end
from base.taskhealth import mark_busy
from worker.engine.networks.firewall.hostrules import HostRules
from worker.engine.networks.kernel.nft import Nft
from worker.engine.networks.wireguard import config, link
from worker.engine.networks.wireguard.peers import PATIENCE_S, PeerChecks, is_reachable

log = logging.getLogger(__name__)

CHECK_S: Final = 10.0
RETRY_S: Final = 1.0


class WireGuard:
    """One per daemon."""

    def __init__(self, data_root: Path, host_rules: HostRules, peer_port: int) -> None:
        self.report: WireGuardReport | None = None
        self.mtu = 0
        """Of the link; 0 without one."""
        self.announce: Callable[[], None] = lambda: None
        """Called when `report` has changed."""
        self._plan_file, self._key_file = data_root / "wireguard.plan", data_root / "wireguard.key"
        self._endpoints_file = data_root / "wireguard.endpoints"
        self._saved_endpoints: dict[str, str] = {}
        self._host_rules, self._peer_port = host_rules, peer_port
        self._plan = WireGuardPlan()
        self._keys = ("", "")
        self._in_force = False
        """The overlays follow the plan's phase."""
        self._since_s = 0.0
        self._taken_subnet: IPv4Network | None = None
        """The subnet that this host already routes into the link."""
        self._tolerated: dict[IPv4Network, list[str]] = {}
        """By subnet: the host's networks around it when WireGuard was last turned off."""
        self._awaits_managers = False
        """The stored plan has never passed the checks, and the host's routes may be incomplete during a boot."""
        self._cut_off: dict[IPv4Network, list[str]] = {}
        """By subnet: the addresses that would lose their connections to this host."""
        self._written: dict[str, tuple[str, str]] = {}
        """For the rules and the peers: our text, and how it was listed afterwards."""
        self._peers = PeerChecks()
        self._wake = asyncio.Event()
        self._lock = asyncio.Lock()
        self._owner, self._pool, self._nft = TaskOwner("wireguard"), Pool("wireguard", 1), Nft()

    async def start_up(self) -> None:
        """Raises Internal for a damaged plan, without which the node would accept plain VXLAN."""
        try:
            self._plan = decoding.from_json(self._plan_file.read_bytes(), WireGuardPlan)
        except FileNotFoundError:
            pass
        except msgspec.DecodeError as error:
            raise Internal(f"{self._plan_file} is damaged ({error}). Remove it: the managers send it again") from None
        else:
            # The key is made only after the checks of the subnet, so it shows that this plan was not refused.
            if not self._key_file.exists():
                self._awaits_managers = True
            elif self._plan.phase > Phase.PREPARED:  # a client that connects during a boot must not stop the overlays
                self._taken_subnet = IPv4Interface(self._plan.address).network
            await self._check_tunnel(new=True)
            await self._pool.run(self._restore_endpoints)
        self._owner.supervise(self._reconcile_periodically, name="reconciler", on_failure=OnFailure.RESTART)

    async def close(self) -> None:
        await self._owner.close()
        await self._pool.run(self._save_endpoints)
        await self._nft.close()
        self._pool.close()

    def _private_peers(self) -> set[str]:
        return {peer.public_key for peer in self._plan.peers if not peer.endpoint}

    def _save_endpoints(self) -> None:
        """Only the kernel knows those of peers behind NAT. After a reboot, new tasks could not reach such a peer until
        its next handshake. That is also all that a failure here costs. A power loss gives no notice, so each check
        saves what has changed."""
        private_peers = self._private_peers()
        if not private_peers:
            return
        with contextlib.suppress(ShoalError, OSError):
            endpoints = {key: endpoint for key, endpoint in link.read_endpoints().items() if key in private_peers}
            if endpoints and endpoints != self._saved_endpoints:
                write_durably(self._endpoints_file, msgspec.json.encode(endpoints))
                self._saved_endpoints = endpoints

    def _restore_endpoints(self) -> None:
        with contextlib.suppress(ShoalError, OSError, msgspec.DecodeError):
            saved = decoding.from_json(self._endpoints_file.read_bytes(), dict[str, str])
            for key in (saved.keys() & self._private_peers()) - link.read_endpoints().keys():
                link.run_wg("set", LINK, "peer", key, "endpoint", saved[key])

    async def apply(self, plan: WireGuardPlan) -> None:
        """Before the overlays get the same message. A failure is reported, and retried."""
        if plan == self._plan and not self._awaits_managers:
            return
        async with self._lock:  # a check in between would make a key for the old plan
            if plan.version != self._plan.version:
                self._in_force, self._since_s = False, asyncio.get_running_loop().time()
            if plan.address and self._plan.address not in ("", plan.address):
                # This host has joined again as a new node. Peers would give the old key to its former entry.
                self._key_file.unlink(missing_ok=True)
                self._keys, self._peers = ("", ""), PeerChecks()
            if plan.phase > Phase.PREPARED and not self._plan.address and self._key_file.exists():
                # The plan was damaged and has been removed, but its key shows that the subnet has worked.
                self._taken_subnet = IPv4Interface(plan.address).network
            if plan.phase is not Phase.OFF:
                await to_its_end(self._pool.run(write_durably, self._plan_file, msgspec.json.encode(plan)))
            self._plan, self._awaits_managers = plan, False
        await to_its_end(self._check_tunnel(new=True))

    @property
    def plan(self) -> WireGuardPlan:
        return self._plan

    def peer_results(self) -> dict[str, bool]:
        return self._peers.results()

    def confirm(self) -> None:
        """The overlays have applied the managers' last message."""
        if not self._in_force:
            self._in_force = True
            self._wake.set()

    def check_now(self) -> None:
        self._wake.set()

    async def _reconcile_periodically(self) -> None:
        while True:
            report = self.report
            settled = report is None or (report.applied == self._plan.version and not report.error)
            settled = settled and not self._peers.undecided
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(None if report is None else CHECK_S if settled else RETRY_S):
                    await self._wake.wait()
            self._wake.clear()
            if self.report is not None:
                with mark_busy():
                    await self._check_tunnel(new=False)
                await self._confirm_peers()
                await self._check_peers()
                await self._pool.run(self._save_endpoints)

    async def _check_tunnel(self, *, new: bool) -> None:
        async with self._lock:
            plan, report = self._plan, self.report or WireGuardReport()
            try:
                if plan.phase is Phase.OFF:
                    await self._remove()
                    self._set_report(None)
                    return
                behind_nat = await self._write(plan, new=new)
            except (ShoalError, OSError) as error:
                self._set_report(replace(report, applied="", error=str(error)))
                self._since_s = asyncio.get_running_loop().time()
                if new:
                    self._wake.set()
                return
            if new:  # the peers' time to respond begins now, however long this host has taken to configure them
                self._since_s = asyncio.get_running_loop().time()
            is_new_link = report.public_key != self._keys[1]
            checking = report.checking or (is_new_link and bool(plan.peers))
            report = replace(report, public_key=self._keys[1], behind_nat=behind_nat, checking=checking)
            if not plan.check:
                report = replace(report, applied=plan.version if self._in_force else report.applied, error="")
            self._set_report(report)
            if new:
                self._wake.set()

    async def _write(self, plan: WireGuardPlan, *, new: bool) -> bool:
        """The rules come first, so that a failure leaves no way for plain text. Returns whether this is behind NAT."""
        subnet = IPv4Interface(plan.address).network
        addresses = await self._pool.run(link.addresses_in, subnet)
        routes = await self._pool.run(link.routes_into, subnet)
        cut_off = await self._find_cut_off(subnet)
        networks = await self._find_networks_around(subnet)
        is_in_use = bool(addresses or routes or cut_off or networks)
        rules = config.render_rules(plan, self._peer_port, subnet_in_use=is_in_use or self._awaits_managers)
        if self._written.get("rules") != (rules, await self._listed_rules()):
            await self._nft.run(rules)
            self._written["rules"] = rules, await self._listed_rules()
        if addresses:
            raise Conflict(f"the host's address {addresses[0]} is in WireGuard's subnet {subnet}")
        # Later, a route only keeps its traffic. It may have been there for as long as the swarm has worked.
        if routes and plan.phase is Phase.PREPARED:
            raise Conflict(f"the host's route to {routes[0]} leads into WireGuard's subnet {subnet}")
        if networks:
            raise Conflict(
                f"WireGuard's subnet {subnet} is a part of the host's network {networks[0]}: choose another with "
                "shoal wireguard on --subnet"
            )
        if cut_off:
            raise Conflict(
                f"the host would lose its connection with {cut_off[0]}, which is in WireGuard's subnet {subnet}: "
                "choose another with shoal wireguard on --subnet"
            )
        if self._awaits_managers:
            return False
        if not self._keys[0]:
            self._keys = await self._pool.run(link.load_or_create_keys, self._key_file)
        mtu = self.mtu
        if new or not mtu:
            mtu = await self._pool.run(link.mtu_towards, [peer.endpoint for peer in plan.peers])
        await self._pool.run(link.ensure, IPv4Interface(plan.address), mtu, self._host_rules.table)
        self.mtu, self._taken_subnet = mtu, subnet
        await self._host_rules.set_relayed_links([LINK])
        behind_nat = not await self._pool.run(link.is_own, plan.endpoint)
        try:
            await self._pool.run(self._write_peers, config.render_settings(plan, self._keys[0], behind_nat=behind_nat))
        except Internal as error:
            if "Address already in use" not in error.message:
                raise
            raise Conflict(f"UDP port {plan.port} is in use: choose another with shoal wireguard on --port") from None
        return behind_nat

    async def _find_networks_around(self, subnet: IPv4Network) -> list[str]:
        """Only for a subnet that is new to this host. One that has worked must keep working, also when
        `shoal wireguard off` finds the overlays broken and turns it on again."""
        if subnet == self._taken_subnet:
            return []
        if self._plan.phase > Phase.PREPARED and not self._plan.checks_routes:
            return []  # it joins a swarm that has worked with this subnet since release 0.3.1
        networks = await self._pool.run(link.networks_around, subnet)
        return [network for network in networks if network not in self._tolerated.get(subnet, [])]

    async def _find_cut_off(self, subnet: IPv4Network) -> list[str]:
        """A result is kept, or the next attempt would lock out an administrator who has just logged out."""
        if subnet == self._taken_subnet:
            return []
        if not self._cut_off.get(subnet):
            self._cut_off[subnet] = await self._pool.run(link.connections_into, subnet)
        return self._cut_off[subnet]

    def _write_peers(self, settings: str) -> None:
        def read_config() -> str:
            return config.lasting_part(link.run_wg("show", LINK, "dump"))

        if self._written.get("peers") != (settings, read_config()):
            link.run_wg("syncconf", LINK, link.STDIN, text=settings)
            self._written["peers"] = settings, read_config()

    async def _listed_rules(self) -> str:
        try:
            return await self._nft.run(f"list table inet {config.TABLE}")
        except Internal:
            return ""

    async def _remove(self) -> None:
        if self._taken_subnet is not None:
            self._tolerated = {self._taken_subnet: await self._pool.run(link.networks_around, self._taken_subnet)}
        await self._pool.run(link.remove)
        await self._host_rules.set_relayed_links([])
        await self._nft.run(config.REMOVE_RULES)
        for path in (self._key_file, self._plan_file, self._endpoints_file):
            path.unlink(missing_ok=True)
        self._keys, self._written, self.mtu = ("", ""), {}, 0
        self._taken_subnet, self._cut_off = None, {}
        self._saved_endpoints = {}
        self._peers = PeerChecks()

    async def _confirm_peers(self) -> None:
        plan, report = self._plan, self.report
        if not plan.check or report is None or report.applied == plan.version or "peers" not in self._written:
            return
        responses = await asyncio.gather(*map(is_reachable, plan.check))
        silent = sorted(name for name, response in zip(plan.check.values(), responses, strict=True) if not response)
        if plan is not self._plan or self.report is None:
            return
        if not silent:
            self._set_report(replace(self.report, applied=plan.version, error=""))
        elif asyncio.get_running_loop().time() - self._since_s > PATIENCE_S:
            hint = firewall_hint(plan.port)
            self._set_report(replace(self.report, error=f"no response from {', '.join(silent[:5])}: {hint}"))

    async def _check_peers(self) -> None:
        """In every phase, so also for a node that joins later, and for a firewall that is closed later."""
        if "peers" not in self._written:
            return
        checks = self._peers
        await checks.run([address for peer in self._plan.peers for address in peer.addresses])
        if checks is self._peers and self.report is not None:
            self._set_report(
                replace(self.report, silent=checks.silent, checking=self.report.checking and checks.undecided)
            )

    def _set_report(self, report: WireGuardReport | None) -> None:
        if report != self.report:
            if report is not None and report.error and (self.report is None or report.error != self.report.error):
                log.error("WireGuard does not work error=%r", report.error)
            self.report = report
            self.announce()
