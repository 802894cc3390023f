"""How containers join and leave networks: at start and end, and while running.

The record of a sandbox names every endpoint and published port of a container. `join` makes everything that a new
record names beyond the old record. `leave` takes away everything that an old record names beyond the new record. So
`leave` is also the undo of a `join`, whichever step failed.

A crash anywhere leaves a record, or a namespace file without a record. `restoring` cleans up both.
"""

from collections.abc import Callable
from pathlib import Path

import msgspec
from msgspec.structs import replace

from api.errors import Internal
from worker.engine.database.records import Put
from worker.engine.networks import model
from worker.engine.networks.config import NetworkConfig
from worker.engine.networks.deps import FAILED, Deps
from worker.engine.networks.dns import files
from worker.engine.networks.dns.resolver import EmbeddedResolver
from worker.engine.networks.kernel.linkplans import EndpointPlan
from worker.engine.networks.model import SandboxRecord
from worker.engine.networks.overlay import vxlan
from worker.engine.networks.overlay.overlays import Overlays
from worker.engine.networks.ports import mapper as port_mapper
from worker.engine.networks.sandbox import httpport, outbound
from worker.engine.networks.sandbox import links as sandbox_links
from worker.engine.networks.sandbox import plan as sandbox_plan
from worker.engine.networks.sandbox.release import Releaser


class Joiner:
    """One per controller. Callers hold the container's turn."""

    def __init__(self, deps: Deps, overlays: Overlays, resolver: EmbeddedResolver, leaving: Releaser) -> None:
        self._deps = deps
        self._overlays = overlays
        self._resolver = resolver
        self._leaving = leaving

    async def join(
        self,
        record: SandboxRecord,
        before: SandboxRecord | None = None,
        *,
        userns: Path | None = None,
        placed: Callable[[SandboxRecord], None] = lambda _: None,
    ) -> SandboxRecord:
        """Make the endpoints that `record` has beyond `before`, and publish ports if none are published yet. The
        addresses are allocated already. On failure nothing is left, and the addresses are free.

        Args:
            before: the running container's sandbox until now; None for a container that starts.
            userns: the owner of a new network namespace.
            placed: called once a container that starts has its namespace and files, before its links are made.

        Answers the record with the published ports.
        """
        try:
            if before is None:  # the managers gave a running container its address a moment ago
                self._overlays.check_endpoint(record)
            record = port_mapper.with_ports(record, self._deps.catalog, self._deps.kernel, self._deps.config)
            if before is None and record.owned:
                inode = await self._deps.kernel.make_namespace(Path(record.netns), userns)
                record = replace(record, netns_inode=inode)
            await self._deps.records.write(Put(model.SANDBOXES, record.id, record), transient=True)
            self._deps.sandboxes.remember(record)
            if before is None:
                files.write_files(record, self._effective_config(), self._deps.sandboxes.names)
                placed(record)
            await outbound.block(record)
            new = sandbox_plan.subtract(record, before)
            await self._overlays.join(new)
            interfaces = {endpoint.interface for endpoint in new.endpoints}
            for plan in self._plan_links(record):
                if plan.interface in interfaces:
                    await self._deps.kernel.join(record, plan)
            if before is not None:
                led_away = sandbox_plan.subtract(before, record).published
                await self._deps.kernel.unpublish(led_away, keeping=record.published)
            await self._deps.kernel.publish(new.published)
            await self._overlays.write_vip_table(record)
            if before is None:
                await httpport.redirect(record)
            await self._set_up_name_resolution(record, before)
        except BaseException as error:
            await self.leave(record, before)
            if isinstance(error, OSError):
                raise Internal(f"{FAILED}: {error.strerror or error}") from error
            raise
        return record

    async def _set_up_name_resolution(self, record: SandboxRecord, before: SandboxRecord | None) -> None:
        """Make names work inside the container. The files of a running container are written last: a failure before
        leaves a user's changes to the files alone."""
        starts_dns = record.embedded_dns and (before is None or not before.embedded_dns)
        if starts_dns:
            await self._resolver.serve(record)
        if before is not None:
            write = files.write_files if starts_dns else files.write_hosts
            write(record, self._effective_config(), self._deps.sandboxes.names)

    async def leave(self, record: SandboxRecord, rest: SandboxRecord | None = None, *, wait: bool = True) -> None:
        """Take away the endpoints and published ports that `record` has beyond `rest`; without a rest the whole
        sandbox. Published ports with a new target in `rest` stay reserved meanwhile.

        With `wait` nothing is left on return. Otherwise ports and namespace are gone, and the addresses of a whole
        sandbox are free soon after.
        """
        left = sandbox_plan.subtract(record, rest)
        if rest is None:
            self._deps.sandboxes.forget(record)
        else:
            self._deps.sandboxes.remember(rest)
        try:
            if rest is None:
                await self._resolver.stop(record)
                await self._deps.kernel.tear_down(record)
            else:
                if record.embedded_dns and not rest.embedded_dns:
                    await self._resolver.stop_server(record)
                await self._deps.kernel.unpublish(left.published, keeping=rest.published)
                await self._deps.kernel.remove_endpoint_links(record, left.endpoints, self._plan_links(rest))
        finally:
            if wait:
                await self._leaving.finish(left, rest)
            else:
                self._leaving.finish_in_background(left)
            await self._overlays.leave(left)
        if rest is not None:
            await self._deps.kernel.publish(sandbox_plan.subtract(rest, record).published)
            if any(endpoint.overlay for endpoint in left.endpoints):
                await self._overlays.write_vip_table(rest)
            files.follow_leaving(rest, left.endpoints, self._effective_config(), self._deps.sandboxes.names)

    def _effective_config(self) -> NetworkConfig:
        """As with dockerd, `host-gateway` stands for the default bridge's addresses on all networks: there the host's
        services and firewalls expect containers."""
        config, bridge = self._deps.config, self._deps.catalog.find_by_name(model.BRIDGE)
        if config.host_gateway_ips or bridge is None:
            return config
        six = [bridge.pool6.gateway] if bridge.ipv6 and bridge.pool6 is not None else []
        return msgspec.structs.replace(config, host_gateway_ips=(bridge.gateway, *six))

    def _plan_links(self, record: SandboxRecord) -> list[EndpointPlan]:
        return sandbox_links.plan_links(record, self._deps.catalog, self._overlays.directory, vxlan.BRIDGE)
