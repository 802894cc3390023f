"""Serves `/swarm/access` on any manager: reads here, and writes at the leader."""

from api.types.access import ApiClient, ClientBody, ClientView, GrantsBody, IssuedCertificate
from base.clock import NS, rfc3339nano
from manager import operations as ops
from manager.controlapi.control import Leader
from manager.store.store import Store


class AccessApi:
    """Satisfies `api.server.routers.access.AccessBackend`."""

    def __init__(self, store: Store, leader: Leader) -> None:
        self._store = store
        self._leader = leader

    async def catch_up(self) -> None:
        """Until this manager knows every revocation so far. Raises Unavailable without a leader."""
        await self._leader.read_barrier()

    async def add(self, name: str, body: ClientBody) -> IssuedCertificate:
        issued: IssuedCertificate = await self._leader.execute(ops.AddClient(name=name, body=body))
        return issued

    async def change_grants(self, name: str, body: GrantsBody) -> None:
        await self._leader.execute(ops.ChangeGrants(name=name, body=body))

    async def resume(self, name: str) -> None:
        await self._leader.execute(ops.ResumeClient(name=name))

    async def revoke(self, name: str) -> None:
        await self._leader.execute(ops.RevokeClient(name=name))

    async def clients(self) -> list[ClientView]:
        await self.catch_up()
        now = self._store.clock.now_ns()
        return [
            ClientView(
                name=client.id,
                role=client.role,
                address=client.address,
                created_at=_format_time(client.meta.created_at),
                expires_at=_format_time(client.suspended_expiry or client.expires_at),
                expired=(client.suspended_expiry or client.expires_at) <= now,
                suspended=bool(client.suspended_expiry),
                stack=client.stack,
                grants=client.grants,
            )
            for client in sorted(self._store.view().all(ApiClient), key=lambda client: client.id)
        ]


def _format_time(ns: int) -> str:
    return rfc3339nano(ns - ns % NS)
