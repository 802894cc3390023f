"""A manager's port for the clients of `shoal access`. It is open only while the swarm has such a client."""

import asyncio
import logging
import math
import ssl
import time
from collections.abc import Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Final, NamedTuple

from api.errors import ShoalError
from api.rules.network.managerlist import list_public_hosts
from api.server import tls
from api.server.app import App
from api.types.access import ACCESS_PORT, NO_LEADER, ApiClient, ClientAuthority
from api.types.ca import RootCA
from api.types.objects import Node
from base import pem
from base.hints import FOR_ADMINISTRATOR
from base.supervise import run_alongside

if TYPE_CHECKING:
    from daemon.swarm.node import SwarmMember
    from manager.store.view import View

log = logging.getLogger(__name__)

LOOK_S: Final = 0.25
CONFIRM_S: Final = 0.5
UNCONFIRMED_S: Final = 4.0
"""A manager that is cut off hears of no revocation, so after this time it holds all connections. An election is
over sooner. With `LOOK_S`, it keeps the promise of five seconds."""
HOLD_S: Final = 20.0
"""Then it ends them, and refuses new ones. It counts from when the daemon notices, so its own stall ends none."""
REVOKED: Final = "the client certificate has been revoked"
SUSPENDED: Final = "the client certificate is suspended, because the swarm was restored from a backup"
EXPIRED: Final = "the client certificate has expired"


class Certified(NamedTuple):
    """What the manager's own certificate is made from."""

    root: RootCA
    hosts: frozenset[str]


class AccessPort:
    """One per daemon."""

    def __init__(self) -> None:
        self.app: App | None = None
        """Set while the daemon serves its API."""
        self._member: SwarmMember | None = None
        self._tls = tls.ServerTls(tls.Settings(tls.new_context(), self._why_refused, has_scopes=True))
        self._certified: Certified | None = None
        self._clients: dict[bytes, ApiClient] = {}
        """By certificate, in DER."""
        self._confirmed_s = -math.inf
        """This manager knows all revocations up to this monotonic time."""
        self._held_since_s: float | None = None
        self._is_cut_off = False
        self._listener: asyncio.Server | None = None
        self._failure = ""
        self._applying = asyncio.Lock()

    async def run(self, member: SwarmMember) -> None:
        """A `daemon.swarm.node.MemberService`."""
        self._member = member
        try:
            while True:
                await _wait_for_first_client(member)
                async with run_alongside(self._keep_confirmed()):
                    while _has_clients(member):
                        await self._reconcile_listener()
                        await asyncio.sleep(LOOK_S)
                await self._reconcile_listener()
        finally:
            self._member = None
            self._close()

    async def apply_now(self) -> list[str]:
        """After a change through this manager. Returns `problems`."""
        await self._confirm_with_leader()
        await self._reconcile_listener()
        return self.problems()

    def problems(self) -> list[str]:
        return [self._failure] if self._failure else []

    def _why_refused(self, chain: Sequence[bytes]) -> str:
        """A `tls.Refusal`."""
        client = self._clients.get(chain[0]) if chain else None
        if client is None:
            return REVOKED
        if client.suspended_expiry:
            return f"{SUSPENDED}. {FOR_ADMINISTRATOR}shoal access resume {client.id}"
        if client.expires_at <= time.time_ns():
            return EXPIRED
        return NO_LEADER if self._is_cut_off else ""

    def _follow_leader(self) -> None:
        now = time.monotonic()
        if self._listener is None or now - self._confirmed_s <= UNCONFIRMED_S:
            if self._held_since_s is not None:
                log.info("serving the clients of shoal access again")
            self._held_since_s, self._is_cut_off = None, False
        elif self._held_since_s is None:
            log.warning("pausing the clients of shoal access until a leader confirms their certificates")
            self._held_since_s = now
        elif now - self._held_since_s > HOLD_S and not self._is_cut_off:
            log.warning("ending the connections of shoal access: no contact with a leader for %.0f s", HOLD_S)
            self._is_cut_off = True

    async def _keep_confirmed(self) -> None:
        while True:
            await self._confirm_with_leader()
            await asyncio.sleep(CONFIRM_S)

    async def _confirm_with_leader(self) -> None:
        manager = self._member.manager if self._member is not None else None
        if manager is None:
            return
        began = time.monotonic()
        with suppress(ShoalError):
            await manager.access.catch_up()
            self._read_clients(manager.store.view())
            self._confirmed_s = max(self._confirmed_s, began)

    def _read_clients(self, view: View) -> None:
        clients = view.all(ApiClient)
        if clients != list(self._clients.values()):
            self._clients = {ssl.PEM_cert_to_DER_cert(client.certificate_pem.decode()): client for client in clients}

    async def _reconcile_listener(self) -> None:
        async with self._applying:
            manager = self._member.manager if self._member is not None else None
            view = manager.store.view() if manager is not None else None
            authorities = view.all(ClientAuthority) if view is not None else []
            if view is None or not authorities or self.app is None:
                self._close()
                return
            self._read_clients(view)
            settings, certified = self._tls.settings, Certified(authorities[0].root, _server_host_names(view))
            if certified != self._certified:
                settings = settings._replace(context=_make_tls_context(certified))
                self._certified = certified
            self._follow_leader()
            self._tls.update(settings)  # first, so that a revoked client gets nothing that was held back
            self._tls.hold(self._held_since_s is not None and not self._is_cut_off)
            # Otherwise the first clients would be told that there is no leader.
            if self._listener is None and time.monotonic() - self._confirmed_s <= UNCONFIRMED_S:
                await self._listen(self.app)

    async def _listen(self, app: App) -> None:
        factory = self._tls.wrap_protocol(app.protocol_factory())
        try:
            self._listener = await asyncio.get_running_loop().create_server(factory, None, ACCESS_PORT)
        except OSError as error:
            failure = f"clients of shoal access cannot reach this manager: TCP port {ACCESS_PORT}: {error.strerror}"
            if failure != self._failure:
                log.warning("%s", failure)
            self._failure = failure
        else:
            log.info("listening for clients with a certificate port=%d", ACCESS_PORT)
            self._failure = ""

    def _close(self) -> None:
        if self._listener is not None:
            self._listener.close()
        self._listener, self._clients, self._failure = None, {}, ""
        self._tls.update(self._tls.settings)
        self._tls.hold(False)


def _has_clients(member: SwarmMember) -> bool:
    return member.manager is not None and bool(member.manager.store.view().all(ApiClient))


async def _wait_for_first_client(member: SwarmMember) -> None:
    """Without a timer, because most nodes never have one."""
    changed = asyncio.Event()

    async def watch_store() -> None:
        if member.manager is not None:
            async with member.manager.store.watch(["api_clients"]) as watch:
                while not _has_clients(member):
                    await watch.next()
            changed.set()

    member.manager_watchers.add(changed)
    try:
        while not _has_clients(member):
            async with run_alongside(watch_store()):
                await changed.wait()
                changed.clear()
    finally:
        member.manager_watchers.discard(changed)


def _server_host_names(view: View) -> frozenset[str]:
    """A client may use any manager: by the address that it was given, or by the manager's own addresses or name."""
    from manager.access.mutations import is_host  # late: a worker does not load the manager

    hosts = {client.address for client in view.all(ApiClient)}
    for node in view.all(Node):
        if node.manager_status is not None:
            hosts.update(list_public_hosts(node.spec.labels, node.manager_status.addr))
            hosts.add(node.shown_name)
    return frozenset(filter(is_host, hosts))


def _make_tls_context(certified: Certified) -> ssl.SSLContext:
    from ca.certificates import issue_for_server  # late: a host without a swarm does without its library

    own = issue_for_server(certified.root, sorted(certified.hosts), time.time_ns())
    context = tls.new_context()
    pem.show_content(context, own.certificate_pem + own.key_pem)
    context.load_verify_locations(cadata=certified.root.certificate_pem.decode())
    context.verify_mode = ssl.CERT_REQUIRED
    return context
