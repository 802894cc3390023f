"""The whole daemon: engine, swarm membership and API, started in that order and stopped in the reverse."""

import asyncio
import contextlib
import logging
import socket
from collections.abc import Callable, Sequence
from functools import cached_property, partial
from pathlib import Path
from typing import TYPE_CHECKING

from api.server.access.control import AccessControl
from api.server.app import App
from api.server.reservedports import ReservedPorts
from api.server.routers import (
    access,
    alerts,
    assets,
    audit,
    background,
    build,
    buildkit,
    container,
    debug,
    deploychecks,
    disk,
    doctor,
    firewall,
    history,
    httpproxy,
    image,
    network,
    node,
    overview,
    plan,
    plugin,
    recovery,
    registry,
    secret,
    service,
    service_logs,
    site,
    stacks,
    swarm,
    swarm_volume,
    system,
    task,
    task_container,
    ui,
    unsupported,
    values,
    volume,
    wireguard,
)
from api.server.routers import exec as exec_router
from api.wire.hosts import names_of, split_host
from base import logsetup
from base.clock import SystemClock
from base.supervise import OnFailure
from base.unprivileged import Unprivileged, User
from daemon import VERSION
from daemon.access.port import AccessPort
from daemon.access.tlsfiles import TlsFiles
from daemon.background import Background
from daemon.config.settings import Config
from daemon.debug import Debug
from daemon.engine import Engine
from daemon.features.accesslog import AccessLogs
from daemon.features.audit.log import AuditLog
from daemon.features.containers.api import SwarmWideApi
from daemon.features.deploychecks import composecontainers, responses
from daemon.features.deploychecks.datachanges import SwarmDataChanges
from daemon.features.deploychecks.firewalls import SwarmFirewalls
from daemon.features.deploychecks.listeners import SwarmListeners
from daemon.features.history.service import SwarmHistory
from daemon.features.history.store import HistoryStore
from daemon.features.hostchecks.loop import HostChecks
from daemon.features.logsearch import SwarmLogSearch
from daemon.features.revocations import SwarmRevocations
from daemon.features.volumes.loader import SwarmVolumes
from daemon.gc import GarbageCollection
from daemon.listeners import (
    forget_sockets,
    listen,
    listen_for_readers,
    listen_swarm_wide,
    open_sockets,
    own_sockets,
    unix_path,
)
from daemon.networks import Networks
from daemon.recovery import Recovery
from daemon.reloading import LiveSettings
from daemon.selftest import SelfTest
from daemon.site.loader import Site
from daemon.swarm.executor import remove_task_containers, task_engine
from daemon.swarm.images import SwarmImages
from daemon.swarm.swarm import Swarm
from daemon.swarm.tunnelapi import TunnelApi
from daemon.system import System
from daemon.takeover import loader as takeovers
from daemon.takeover.program import TakeoverProgram
from daemon.ui.embedded import EmbeddedUi
from worker.engine.builder.importing import Importer
from worker.engine.files import pathcalls
from worker.engine.plugins.authorization import AuthorizationPlugins
from worker.tasklogs.search import LogSearcher

if TYPE_CHECKING:
    from daemon.access.stack.gate import ScopeGate

log = logging.getLogger(__name__)
HOSTS, RESOLVER = Path("/etc/hosts"), Path("/etc/resolv.conf")


def _local_host_names() -> set[str]:
    texts = [path.read_text(errors="replace") if path.exists() else "" for path in (HOSTS, RESOLVER)]
    return names_of(socket.gethostname(), *(text.splitlines() for text in texts))


class Daemon:
    """One per process."""

    def __init__(
        self, config: Config, read_config: Callable[[], Config], sockets: Sequence[socket.socket] = ()
    ) -> None:
        """`read_config`: loads the settings again. `sockets`: opened by the service manager for this daemon."""
        self._sockets = sockets
        clock = SystemClock()
        self._config = config
        self._engine = Engine(config, clock, unix_path(config, sockets), own_sockets(config))
        self._settings = LiveSettings(config, read_config)
        self._audit = AuditLog(config.data_root, self._engine.containers)
        self._access = AccessControl(self._audit, lambda: self._gate)
        self._access_port, self._tls_files = AccessPort(), TlsFiles(config)
        self._system = System(
            self._settings,
            self._engine,
            clock,
            lambda: self._swarm.info(),
            lambda: [*self._audit.problems(), *self._access_problems()],
        )
        judges = config.authorization_plugins
        authz = AuthorizationPlugins(judges, self._engine.finder) if judges else None
        self._tunnel_api = TunnelApi(self._engine, authz)
        self._images = SwarmImages(self._engine, config)
        swarm_wide = SwarmWideApi(self._engine.containers, authz)
        access_logs = AccessLogs(self._engine.networks.access_log)
        listeners = SwarmListeners(self._engine)
        firewalls = SwarmFirewalls(self._engine)
        log_search = SwarmLogSearch(LogSearcher(self._engine.task_logs.root, self._engine.containers.log_files))
        self._history = HistoryStore(config.data_root, clock)
        swarm_history = SwarmHistory(self._engine, self._history, clock)
        self._volumes = SwarmVolumes(self._engine, config, self._images.source, lambda: self._swarm.manager())
        site_backup = Site(self._engine, config, self._images, self._volumes, lambda: self._swarm.manager())
        tasks = task_engine(
            self._engine, self._images.source, self._tunnel_api.reach, options=config.allow_service_options
        )
        data_changes = SwarmDataChanges(tasks.is_changing_data, self._engine.containers.inspect)
        self._takeover_program = TakeoverProgram(config.exec_root, lambda: self._app)
        host_checks = HostChecks(config.data_root, self._engine, tasks.refused_logins)
        self._swarm = Swarm(
            config,
            tasks,
            self._clean_up_after_leaving,
            self._system.description,
            clock,
            partial(self._engine.events.publish, scope="swarm"),
            [
                (self._images.run, "images", OnFailure.RESTART),
                (swarm_wide.run, "swarm-wide-api", OnFailure.RESTART),
                (access_logs.run, "access-logs", OnFailure.RESTART),
                (listeners.run, "listeners", OnFailure.RESTART),
                (firewalls.run, "firewall-report", OnFailure.RESTART),
                (data_changes.run, "data-changes", OnFailure.RESTART),
                (log_search.run, "log-search", OnFailure.RESTART),
                (swarm_history.run, "history", OnFailure.RESTART),
                (self._audit.serve, "audit", OnFailure.RESTART),
                (self._access_port.run, "access-port", OnFailure.RESTART),
                (SwarmRevocations(self._engine.containers.execs).run, "revocations", OnFailure.RESTART),
                (host_checks.run, "host-checks", OnFailure.RESTART),
                (partial(takeovers.run, self._takeover_program.run), "takeovers", OnFailure.RESTART),
                (site_backup.run, "site-backup", OnFailure.RESTART),
                (self._volumes.run, "volumes", OnFailure.EXIT),
            ],
        )
        self._engine.networks.use_managers(self._swarm, self._swarm.refresh_description)
        self._engine.networks.share_ports(self._swarm.release_port)
        self._called = _local_host_names() | {split_host(host)[1] for host in config.hosts}
        self._ui = EmbeddedUi(config, self._called)
        self._gc = GarbageCollection(config, self._engine, self._images.needed_images)
        self._self_test = SelfTest(self._engine)
        networks = Networks(self._engine.networks, self._swarm, self._engine.events)
        self.routes = routes = [
            *unsupported.routes(),
            *system.routes(self._system),
            *container.routes(self._engine.containers),
            *exec_router.routes(self._engine.containers.execs),
            *registry.routes(self._engine.registries, Importer(self._engine.store), self._engine.images),
            *image.routes(self._engine.images),
            *assets.routes(self._engine.containers),
            *build.routes(self._engine.builder, self._engine.buildkit, self._engine.images),
            *buildkit.routes(
                self._engine.buildkit, lambda client: self._engine.buildkit.with_limits(self._gate.images(client))
            ),
            *disk.routes(self._engine.usage),
            *network.routes(networks, self._engine.containers),
            *background.routes(Background(config.exec_root)),
            *doctor.routes(
                pathcalls.list_stalled,
                lambda: [*self._settings.compare(), *self._system.setting_problems(), *self._access_problems()],
                self._self_test.run,
            ),
            *recovery.routes(Recovery(config.data_root, self._engine)),
            *debug.routes(Debug(self._engine.networks, self._swarm, host_checks)),
            *volume.routes(self._engine.volumes),
            *plugin.routes(self._engine.plugins),
            *swarm.routes(self._swarm),
            *swarm_volume.routes(self._volumes.api),
            *site.routes(site_backup.api),
            *stacks.routes(lambda: self._swarm.manager().stacks, self._images),
            *values.routes(lambda: self._swarm.manager().values),
            *alerts.routes(lambda: self._swarm.manager().alerts),
            *access.routes(
                lambda: self._swarm.manager().access,
                self._access_port.apply_now,
                lambda stacks: self._gate.required_grants(stacks),
            ),
            *overview.routes(self._swarm),
            *plan.routes(self._swarm, networks, self._images),
            *firewall.routes(self._swarm, self._engine.networks.describe_firewall, firewalls.list_all),
            *deploychecks.routes(
                self._swarm,
                listeners.list_all,
                partial(responses.probe_urls, self._swarm, self._engine.networks.request_status),
                partial(responses.closed_ports, self._swarm),
                partial(responses.probe_ports, self._swarm),
                data_changes.list_changing_tasks,
                lambda project: composecontainers.find_nodes(self._engine, swarm_wide.require_nodes(), project),
                data_changes.is_data_untouched,
            ),
            *wireguard.routes(self._swarm),
            *httpproxy.routes(self._swarm, access_logs),
            *node.routes(self._swarm),
            *service.routes(self._swarm, networks, self._images),
            *secret.routes(self._swarm),
            *task.routes(self._swarm),
            *task_container.routes(self._swarm),
            *service_logs.routes(self._swarm),
            *history.routes(self._swarm, log_search, swarm_history),
            *audit.routes(self._audit.read),
            *ui.routes(self._ui),
        ]
        new_app = partial(
            App,
            server_name=f"Shoal/{VERSION}",
            cors_headers=config.api_cors_header,
            names=self._called,
            strict=True,
            access=self._access,
        )
        self._app, self._swarm_wide_app = new_app(routes), new_app(swarm_wide.routes(routes))
        self._app.authz = self._swarm_wide_app.authz = authz
        self._open = contextlib.AsyncExitStack()
        self.is_restarting = False
        self.host_ends = False
        """Then containers end with the daemon."""

    async def start_up(self) -> None:
        """Restore everything, then serve. After a failure, all started parts are closed again."""
        async with contextlib.AsyncExitStack() as stack:
            servers = [f"tcp://{address}" for address in (self._config.metrics_addr, self._config.ui) if address]
            reserved = await asyncio.to_thread(ReservedPorts, [*self._config.hosts, *servers])
            stack.callback(reserved.close)
            await self._engine.start_up()
            stack.push_async_callback(self._engine.close)
            # after the swarm, which would put other containers in their place
            stack.push_async_callback(self._end_containers)
            await self._self_test.clean_up()
            stack.push_async_callback(self._self_test.close)
            await self._volumes.start_up()
            stack.push_async_callback(self._volumes.close)
            stack.push_async_callback(self._history.close)
            self._engine.events.restore(await self._history.events())
            stack.callback(self._takeover_program.close)
            await self._swarm.start_up()
            stack.push_async_callback(self._swarm.close)
            self._audit.start()
            stack.push_async_callback(self._audit.close)
            stack.push_async_callback(
                lambda: self._swarm.announce_stop(host_ends=self.host_ends, is_restarting=self.is_restarting)
            )
            stack.push_async_callback(self._app.close)
            stack.push_async_callback(self._swarm_wide_app.close)
            stack.push_async_callback(self._tunnel_api.close)
            for server in servers:
                reserved.release(server)
            if self._config.metrics_addr:
                await self._report_metrics(stack)
            await self._ui.start(self._app, stack)
            await self._engine.containers.returned()
            main = self._swarm_wide_app if self._config.swarm_wide_api else self._app
            await listen_for_readers(main, self._swarm_wide_app, self._config, stack)
            await listen(main, self._config, self._sockets, reserved, self._tls_files.load())
            self._access_port.app = main
            stack.callback(setattr, self._access_port, "app", None)
            await listen_swarm_wide(self._swarm_wide_app, self._config, self._sockets, stack)
            for problem in self._system.setting_problems():
                log.warning("%s", problem)
            self._gc.start()
            stack.push_async_callback(self._gc.close)
            stack.callback(forget_sockets, self._config, self._sockets)
            self._open = stack.pop_all()

    @cached_property
    def _gate(self) -> ScopeGate:
        from daemon.access.stack.gate import ScopeGate  # late: it imports the manager

        return ScopeGate(self._swarm.manager, self._engine.store.index, self._engine.registries, self._volumes.api)

    def _access_problems(self) -> list[str]:
        return [*self._tls_files.problems(), *self._access.warnings, *self._access_port.problems()]

    async def _clean_up_after_leaving(self) -> None:
        await remove_task_containers(self._engine)
        await self._engine.task_logs.clear()
        await self._history.clear()
        for record in self._engine.volumes.all():
            if record.services:
                await self._engine.volumes.set_services(record.name, ())
        self._volumes.clean_up(in_swarm=False)

    async def _report_metrics(self, stack: contextlib.AsyncExitStack) -> None:
        from daemon.metrics.engine import Metrics  # late: most daemons do without the library

        metrics = Metrics(self._engine, self._system, self._swarm, containers=self._config.metrics_containers)
        metrics.start()
        stack.push_async_callback(metrics.close)
        self._app.observe = self._swarm_wide_app.observe = metrics.observe
        run = self._config.exec_root
        server = Unprivileged(User.METRICS, "daemon.metrics.server", run, metrics.answering.listen)
        stack.push_async_callback(server.close)
        _, address, port = split_host(f"tcp://{self._config.metrics_addr}")
        server.start(await open_sockets(address, port), {"names": sorted(self._called)})
        log.info("metrics address=%s", self._config.metrics_addr)

    def reload(self) -> None:
        """Take over settings changeable without a restart; the log names the others."""
        if self._tls_files.reload():
            self._ui.reload_tls()
        if self._settings.reload():
            self._config = self._settings.config
            logsetup.set_level(self._config.log_level)
            self._engine.reload(self._config)
            self._system.reload()

    async def _end_containers(self) -> None:
        if self.host_ends:
            log.info("the host is shutting down; stopping containers")
            await self._engine.networks.leave_load_balancers()
            await self._engine.networks.drain_http_proxy()
            await self._engine.containers.end_all(self._config.shutdown_timeout)

    async def close(self) -> None:
        """Stop serving and let go; containers run on, unless the host ends."""
        if self.host_ends:
            # First, because the proxy needs current routes for as long as it gets requests.
            await self._engine.networks.announce_departure()
        await self._open.aclose()
