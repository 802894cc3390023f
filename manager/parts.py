"""The parts of a running manager: which one handles each operation and call, and the leader's loops."""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

import grpc

from api import errors
from api.rpc.codes import NotLeader
from api.rpc.methods import Method
from api.rpc.server import Handler
from api.rpc.swarm_methods import (
    ALERTS_DELIVER,
    CONTROL_CALL,
    DISPATCHER_ATTACH,
    DISPATCHER_DETACH,
    MANAGERS,
    NODES,
    RAFT_JOIN,
    RAFT_LEAVE,
)
from api.types.usage import NodeUsage
from ca.server import CaServer
from ca.tokens import new_token
from manager import operations as ops
from manager import releasegate
from manager.access import mutations as access_mutations
from manager.access.stack.transactions import with_scoped
from manager.alerts import mutations as alert_mutations
from manager.alerts import relay
from manager.alerts.loop import QUORUM_ALERTS, LeaderMailboxes, Notifier, QuorumMailboxes, send_heartbeats
from manager.allocator.loop import Allocator
from manager.attachments import Attachments
from manager.autoscaler.loop import Scaler
from manager.cluster import clockwatch, joining, reservations
from manager.cluster.castore import CaStore
from manager.cluster.membership import Membership
from manager.cluster.rootrotation import RootKeeper
from manager.controlapi.control import Control
from manager.controlapi.mutations import Mutations
from manager.controlapi.secrets import DependencyMutations
from manager.convergence import Convergence
from manager.cron.loop import CronLoop
from manager.dispatcher.dispatcher import Dispatcher
from manager.dryrun import DryRun
from manager.forward import LeaderLink
from manager.httpproxy.loop import CertificateLoop
from manager.httpproxy.settings import HttpSettings
from manager.images.directory import ImageDirectory
from manager.leadership import Loops, with_leader_problems
from manager.logs import ServiceLogs
from manager.orchestrator.loop import Orchestrator
from manager.orchestrator.reaper import Reaper
from manager.orchestrator.rebalancer import Rebalancer
from manager.overview.watch import OverviewWatch
from manager.problems.contacts import ask_managers
from manager.problems.nodehealth import NodeHealth
from manager.problems.problemlist import PROBLEM_TIMES, ProblemList
from manager.problems.rules import Split
from manager.scheduler.loop import Scheduler
from manager.site import mutations as site_mutations
from manager.stacks import mutations as stack_mutations
from manager.stacks.values import mutations as value_mutations
from manager.store.store import Store
from manager.store.view import View
from manager.tunnels import Tunnels
from manager.updates.configrollout import ConfigRollout
from manager.volumes.loop import VolumeController
from manager.wireguard.loop import WireGuardLoop
from raft.node import RaftNode
from raft.transport.grpc import GrpcTransport

MIGRATION_WAIT_S = 1.0
"""Short, because this manager may lose its leadership meanwhile."""


class Parts:
    """Made once the manager knows its Raft ID."""

    def __init__(
        self,
        store: Store,
        raft: RaftNode,
        transport: GrpcTransport,
        *,
        node_id: str,
        advertise_addr: str,
        state_dir: Path,
        channel: Callable[[str], grpc.aio.Channel],
        local_usage: Callable[[], NodeUsage | None],
    ) -> None:
        """`channel`: connects to another manager with this node's present certificate."""
        self._store = store
        self._transport = transport
        self._node_id = node_id
        self._channel = channel
        self.raft = raft
        self.migrated = asyncio.Event()
        """This manager has run the migrations. Their result is in the log, so it holds for its later terms too."""
        self.membership = Membership(store, raft, transport.responds_elsewhere)
        self.link = link = LeaderLink(raft, channel, partial(joining.learn_address, store, transport), self._admit)
        self.dispatcher = dispatcher = Dispatcher(
            store, lambda: _not_leader_error(raft), self.rival_addr, raft.previous_leader, raft.read_barrier
        )
        self.volumes = VolumeController(store, dispatcher.notify)
        dispatcher.volume_orders = self.volumes.orders_for
        self.node_health = NodeHealth(store, link.execute)
        self.problem_list = ProblemList(
            store,
            lambda: raft.status().leader_id,
            self.node_health,
            lambda: Split(self.rival_addr(), raft.status().seceded),
            state_dir / PROBLEM_TIMES,
            partial(ask_managers, store, node_id, channel),
            local_usage,
        )
        link.set_handlers(with_scoped(store, self._operation_handlers()))
        logs = ServiceLogs(store, raft, channel, dispatcher.logs.subscribe)
        self.overview_watch = OverviewWatch(store, self.problem_list, self.node_health)
        self.tunnels = Tunnels(advertise_addr, link.execute, store.view)
        self.control = Control(store, link, node_id, logs, self.overview_watch, self.tunnels, DryRun)
        self.ca = CaServer(CaStore(store, link), store.clock)
        self.attachments = Attachments(store, dispatcher.node_progress)
        self.quorum_mailboxes = QuorumMailboxes(store, state_dir / QUORUM_ALERTS)

    async def _admit(self, operation: ops.Operation) -> None:
        """Raises Unavailable. The code of operations knows only today's form of what is stored."""
        if self.raft.status().is_leader and not self.migrated.is_set():
            with suppress(TimeoutError):
                async with asyncio.timeout(MIGRATION_WAIT_S):
                    await self.migrated.wait()
            if not self.migrated.is_set():
                raise NotLeader  # nothing was done, so the asking manager tries again
        await releasegate.admit(self._store, operation)

    def rival_addr(self) -> str:
        """The address of a manager that `--force-new-cluster` removed here and that was seen to lead the old swarm
        since; "" if there is none."""
        rival = self.raft.status().rival
        if not rival:
            return ""
        return self._transport.address(rival) or "an unknown address"

    def usages(self) -> ops.Usages:
        return with_leader_problems(self.dispatcher.usages(), self._node_id)

    async def _get_usage(self, operation: ops.GetUsage) -> ops.Usages:
        return self.usages()

    async def current_view(self) -> View:
        """The store with everything that was acknowledged before the call. Raises Unavailable."""
        await self.link.read_barrier()
        return self._store.view()

    def _operation_handlers(self) -> ops.Handlers:
        """What the leader executes for any manager."""
        store = self._store
        writes = Mutations(store, self.membership, new_token)
        return {
            **Convergence(store).handlers(writes.handlers()),
            **self.membership.handlers(),
            **RootKeeper(store).handlers(),
            **DependencyMutations(store).handlers(),
            ops.GetProblemTimes: self.problem_list.get_times,
            **self.volumes.handlers(),
            ops.RequestTunnel: self.dispatcher.tunnel_requests.request_tunnel,
            ops.GetUsage: self._get_usage,
            **HttpSettings(store).handlers(),
            **WireGuardLoop(store).handlers(),
            **stack_mutations.handlers(store),
            **value_mutations.handlers(store),
            **access_mutations.handlers(store),
            **alert_mutations.handlers(store),
            **site_mutations.handlers(store),
        }

    def rpc_handlers(self) -> dict[Method[Any, Any], tuple[frozenset[str], Handler]]:
        """For each method, the roles that may call it and its handler."""
        return {
            **self._transport.handlers(),
            **self.dispatcher.handlers(),
            **self.ca.handlers(),
            **self.tunnels.handlers(),
            **ImageDirectory(self._store).handlers(),
            **self.volumes.rpc_handlers(),
            RAFT_JOIN: (MANAGERS, partial(joining.serve_join, self.link)),
            RAFT_LEAVE: (MANAGERS, partial(joining.serve_leave, self.link)),
            CONTROL_CALL: (MANAGERS, self.link.serve),
            ALERTS_DELIVER: (MANAGERS, partial(relay.serve, self.current_view)),
            DISPATCHER_ATTACH: (NODES, self.attachments.attach),
            DISPATCHER_DETACH: (NODES, self.attachments.detach),
        }

    def leader_loops(self) -> Loops:
        """Each start of a loop makes a new object, so that no state outlives a term or a failure."""
        return {
            "allocator": lambda: Allocator(self._store, self.dispatcher.node_progress).run(),
            "scheduler": lambda: Scheduler(self._store, self.dispatcher.has_confirmed_tasks).run(),
            "orchestrator": lambda: Orchestrator(self._store, self.dispatcher.has_confirmed_tasks).run(),
            "rebalancer": lambda: Rebalancer(self._store).run(),
            "clock": lambda: clockwatch.run(self._store),
            "reservations": lambda: reservations.run(self._store),
            "cron": lambda: CronLoop(self._store).run(),
            "autoscaler": lambda: Scaler(self._store, self.dispatcher).run(),
            "config-rollout": lambda: ConfigRollout(self._store).run(),
            "volumes": self.volumes.run,
            "reaper": lambda: Reaper(self._store).run(),
            "dispatcher": self.dispatcher.run,
            "membership": self.membership.run,
            "certificates": lambda: CertificateLoop(self._store, self.dispatcher.nodes_have).run(),
            "alerts": lambda: Notifier(
                self._store,
                self._node_id,
                self.problem_list,
                LeaderMailboxes(self._store),
                relay.Relay(self._store, self._node_id, self._channel),
            ).run(),
            "alert-heartbeats": lambda: send_heartbeats(self._store, self.link.read_barrier),
            "wireguard": lambda: WireGuardLoop(self._store).run(),
            "root": lambda: RootKeeper(self._store).run(),
        }


def _not_leader_error(raft: RaftNode) -> errors.Unavailable:
    return NotLeader(raft.status().leader_addr)
