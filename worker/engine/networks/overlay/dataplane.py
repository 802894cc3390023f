"""Applies the managers' network state to this host, and keeps the kernel in line with this state.

A check compares everything every CHECK_S. Failed writes are repeated after RETRY_S. When another program changes the
host's rules or starts to reject our packets, this is noticed at once and repaired within a second.
"""

import asyncio
import contextlib
import logging
from collections.abc import Awaitable, Callable, Mapping

from msgspec.structs import replace

from api.errors import ShoalError
from api.types.dataplane import OverlayChange
from base.supervise import OnFailure, TaskOwner
from base.taskhealth import mark_busy
from worker.engine.networks.firewall.hostrules import HostRules
from worker.engine.networks.firewall.watch import RuleWatcher
from worker.engine.networks.kernel.hostevents import HostEvents
from worker.engine.networks.overlay.ingress import Ingress
from worker.engine.networks.overlay.overlays import Overlays, Report
from worker.engine.networks.overlay.routing import Reachability

log = logging.getLogger(__name__)

CHECK_S = 30.0
RETRY_S = 1.0
LOOK_S, LOOK_IDLE_S = 0.5, 5.0
"""iptables-legacy reports no changes. How often its tables are polled, and a host without any is checked."""
SETTLE_S = 0.1
"""Pause before the repair: a program that deletes one rule often deletes more."""
LEAVE_S = 4.0
"""Time for other nodes to notice that this host ignores their probes, also on slow links."""
LEARN_S = 0.25
LEARN_AFTER_S = 2.0
"""Learning begins so long after a session has ended, and ends so long after the next one has begun. By then the node
has usually got the new state."""

assert SETTLE_S < RETRY_S < CHECK_S


class DataPlane:
    """One per daemon."""

    def __init__(
        self, overlays: Overlays, mesh: Ingress, rules: HostRules, bridges: Callable[[], Awaitable[str]]
    ) -> None:
        """`bridges`: repairs the host's bridges, and says what was wrong."""
        self.has_managers: Callable[[], bool] = lambda: True
        self.on_disturbance: Callable[[], None] = lambda: None
        self._host_parts = {"bridges": bridges, "kernel settings": rules.restore_settings, "firewall": rules.gate.check}
        self._overlays = overlays
        self._mesh = mesh
        self._rules = rules
        self._disturbed = asyncio.Event()
        self._rules_changed = asyncio.Event()
        self._guard = RuleWatcher(self._notice_changed_rules, rules.needs_check_after)
        mesh.disturbed = self._disturbed.set
        self._owner = TaskOwner("data-plane")
        self._nodes: Mapping[str, Reachability] = {}
        self._local: dict[str, Reachability] = {}
        """This node itself, while its host shuts down."""
        self._behind = False
        """Something is not in the kernel yet."""

    def start(self) -> None:
        """Begin to keep the kernel right."""
        try:
            self._guard.open()
        except OSError as error:
            log.warning("deleted rules are found by the regular check only error=%s", error)
        self._owner.supervise(self._check_periodically, name="reconciler", on_failure=OnFailure.RESTART)
        self._owner.supervise(self._watch_host, name="firewalls", on_failure=OnFailure.RESTART)
        self._owner.supervise(self._follow_firewall, name="firewall-gate", on_failure=OnFailure.RESTART)
        self._owner.supervise(self._learn_periodically, name="learning", on_failure=OnFailure.RESTART)

    async def close(self) -> None:
        """Stop watching. The kernel's state stays."""
        self._guard.close()
        await self._owner.close()

    async def apply(self, change: OverlayChange) -> bool:
        """Apply a change from the managers. Returns whether the kernel has taken all of it."""
        complete = await self._overlays.apply(change)
        complete &= await self._mesh.refresh()
        if complete and not self._behind:
            self._overlays.acknowledge()
        if not complete:
            self._behind = True
            self._disturbed.set()
        return complete

    async def set_reachability(self, nodes: Mapping[str, Reachability]) -> None:
        """Apply the results of probes."""
        self._nodes = nodes
        complete = await self._overlays.set_reachability({**nodes, **self._local})
        if not (await self._mesh.refresh() and complete):
            self._behind = True
            self._disturbed.set()

    async def leave_load_balancers(self) -> None:
        """Before the host shuts down: returns when no node sends new connections to its tasks any more, except to
        those that are the last of their service. Needs no manager."""
        state = self._overlays.state
        local = {network.local for network in state.networks.values()}
        nodes = {task.node for service in state.services.values() for task in service.tasks if task.serving}
        if not (nodes & local and nodes - local):
            return
        log.info("leaving the load balancers of all nodes")
        self._local = dict.fromkeys(local, Reachability.SILENT)
        await self._overlays.ignore_probes()
        await self.set_reachability(self._nodes)
        await asyncio.sleep(LEAVE_S)

    async def check(self, *, full: bool = True) -> Report:
        """Compare the kernel with the managers' state, and repair the kernel. `full`: see `Overlays.check`."""
        report = await self._overlays.check(full=full)
        parts = self._host_parts | {"rules of the host": self._rules.check, "routing mesh": self._mesh.check}
        for name, part in parts.items():
            try:
                wrong = await self._repair_part(name, part)
            except (ShoalError, OSError) as error:
                report = replace(report, failures=(*report.failures, f"{name}: {error}"))
                continue
            if wrong:
                report = replace(report, repairs=(*report.repairs, f"{name}: {wrong}"))
        for failure in report.failures:
            log.error("failed to repair the data plane what=%r", failure)
        self._behind = bool(report.failures)
        if not self._behind:
            self._overlays.acknowledge()
        return replace(report, applied_index=self._overlays.applied_index)

    async def _repair_part(self, name: str, part: Callable[[], Awaitable[str]]) -> str:
        if wrong := await part():
            self._overlays.repaired += 1
            log.warning("data plane repaired what='%s: %s'", name, wrong)
        return wrong

    async def _watch_host(self) -> None:
        """Wait for changed addresses and reset settings, and poll the firewalls that don't report changes."""
        with contextlib.closing(HostEvents()) as events:
            while True:
                if await events.wait(LOOK_S if self._rules.needs_polling else LOOK_IDLE_S):
                    await asyncio.sleep(SETTLE_S)
                    for name, part in self._host_parts.items():
                        with contextlib.suppress(ShoalError, OSError):  # the regular check reports it
                            await self._repair_part(name, part)
                if self._rules.has_legacy_changed():
                    self._notice_changed_rules()

    def _notice_changed_rules(self) -> None:
        self._rules_changed.set()
        self._disturbed.set()

    async def _follow_firewall(self) -> None:
        """Apart from the other repairs, which wait for a starting firewalld. The ports would stay open meanwhile."""
        while True:
            await self._rules_changed.wait()
            await asyncio.sleep(SETTLE_S)
            self._rules_changed.clear()
            with contextlib.suppress(ShoalError, OSError):  # the regular check reports it
                await self._rules.gate.check()

    async def _learn_periodically(self) -> None:
        learning, outdated_s = False, 0.0
        while True:
            await asyncio.sleep(LEARN_S if self._overlays.generations else LEARN_AFTER_S)
            outdated_s = outdated_s + LEARN_S if self.has_managers() == learning else 0.0
            if outdated_s >= LEARN_AFTER_S:
                learning, outdated_s = not learning, 0.0
            await self._overlays.set_learning(on=learning)

    async def _check_periodically(self) -> None:
        while True:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(RETRY_S if self._behind else CHECK_S):
                    await self._disturbed.wait()
            disturbed = self._disturbed.is_set()
            await asyncio.sleep(SETTLE_S)
            self._disturbed.clear()
            if disturbed:
                self.on_disturbance()
            try:
                with mark_busy():
                    if disturbed and not self._behind:
                        await self._rules.check()
                        await self._mesh.check()
                    else:
                        await self.check(full=False)
            except (ShoalError, OSError) as error:
                log.error("failed to check the data plane error=%s", error)
                self._behind = True
