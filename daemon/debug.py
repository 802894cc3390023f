"""The daemon's responses to an operator's questions (`shoal debug`, `shoal ca`)."""

from api.errors import ShoalError
from api.types.debug import (
    ClockCheck,
    HostCheck,
    MemberCheck,
    NetworkCheck,
    NodeCheck,
    PeerCheck,
    RootCaStatus,
    ServiceMoves,
    TaskMove,
)
from api.types.wireguard import Phase, WireGuardReport
from daemon.features.hostchecks.loop import HostChecks
from daemon.swarm.swarm import Swarm
from worker.engine.networks.controller import NetworkController


class Balance(ServiceMoves, kw_only=True):
    """`waits`: why the next move is not made now."""

    waits: str = ""


class Debug:
    """Satisfies `api.server.routers.debug.DebugBackend`."""

    def __init__(self, networks: NetworkController, swarm: Swarm, host_checks: HostChecks) -> None:
        self._host_checks = host_checks
        self._networks = networks
        self._swarm = swarm

    def node(self) -> NodeCheck:
        clock = self._swarm.clock()
        node_check = NodeCheck(
            clock=ClockCheck(ahead_ms=clock.ahead_s * 1000, round_trip_ms=clock.round_trip_s * 1000) if clock else None,
            network_lag=self._networks.lag,
            managers=[],
            clocks={},
            findings=[
                HostCheck(
                    check=finding.check, what=": ".join(filter(None, (finding.what, finding.why))), hint=finding.hint
                )
                for finding in self._host_checks.findings
                if not finding.service_id
            ],
            peers=self._check_peers(),
            wireguard_error=(self._networks.wireguard.report or WireGuardReport()).error,
            wireguard_peers=self._networks.wireguard.peer_results(),
        )
        try:
            manager = self._swarm.manager()
            raft = manager.raft.status()
            if raft.is_leader:
                last = max(member.match for member in raft.members.values())
                node_check.managers = [
                    MemberCheck(addr=member.addr, heard=member.recent_active, behind=last - member.match)
                    for member in raft.members.values()
                ]
                node_check.clocks = {
                    node_id: ahead_s * 1000 for node_id, ahead_s in manager.dispatcher.clocks().items()
                }
        except ShoalError:
            pass  # a worker, or a manager on its way back
        return node_check

    def _check_peers(self) -> list[PeerCheck]:
        """With WireGuard, a firewall sees neither the tunnel's addresses nor the port of VXLAN."""
        plan = self._networks.wireguard.plan
        endpoints = {peer.addresses[0]: peer.endpoint for peer in plan.peers}
        in_tunnel = plan.phase >= Phase.USED
        return [
            PeerCheck(
                addr=endpoints.get(peer.node) or peer.node,
                port=plan.port if in_tunnel else peer.port,
                state=str(peer.reachability or "unknown"),
                path_mtu=peer.path_mtu,
                in_tunnel=in_tunnel,
            )
            for peer in self._networks.prober.peers()
        ]

    async def network_check(self) -> NetworkCheck:
        report = await self._networks.check_data_plane()
        return NetworkCheck(
            desired_index=report.desired_index,
            applied_index=report.applied_index,
            lag=max(report.desired_index - report.applied_index, 0),
            repairs=list(report.repairs),
            failures=list(report.failures),
        )

    async def network_rekey(self) -> NetworkCheck:
        self._networks.replace_encryption_key()
        return await self.network_check()

    async def rebalance(self) -> list[ServiceMoves]:
        previews, names = self._swarm.manager().rebalance_preview()
        return [
            Balance(
                service=preview.service.spec.name,
                moves_per_minute=preview.moves_a_minute,
                moves=[
                    TaskMove(
                        slot=move.task.slot, task=move.task.id, source=names[move.source], target=names[move.target]
                    )
                    for move in preview.moves
                ],
                waits=preview.waits,
            )
            for preview in previews
        ]

    async def root_ca(self) -> RootCaStatus:
        from ca.tokens import root_digest  # late: a host without a swarm does without certificates

        cluster, waiting = await self._swarm.manager().control.root_rotation()
        return RootCaStatus(
            digest=root_digest(cluster.root_ca.certificate_pem),
            rotating=cluster.root_rotation is not None,
            waiting_for=[node.shown_name for node in waiting],
        )

    async def rotate_root_ca(self) -> None:
        await self._swarm.manager().control.rotate_root()
