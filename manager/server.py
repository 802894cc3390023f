"""The manager's RPC server on the swarm port, and the checks of callers that depend on the store."""

from typing import Any

import grpc
from cryptography import x509

from api import errors
from api.rpc.methods import Method
from api.rpc.server import Handler, Peer, make_service_handler, new_server, subject_of
from api.rpc.swarm_methods import (
    MANAGERS,
)
from api.types.objects import Node
from ca.tls import ServerTls
from manager.cluster.roles import role_now
from manager.store.store import Store

STOP_GRACE_S = 0.5


class Server:
    """It must be up before a joining manager knows its Raft ID. Until `open`, calls find no method."""

    def __init__(self, store: Store, tls: ServerTls) -> None:
        self._store = store
        self._tls = tls
        self._server = new_server()
        self._handler = _LateHandler()
        self._server.add_generic_rpc_handlers((self._handler,))

    async def listen(self, addr: str) -> None:
        """Raises Unavailable."""
        try:
            bound = self._server.add_secure_port(addr, self._tls.credentials)
        except RuntimeError:
            bound = 0
        if not bound:
            raise errors.Unavailable(f"failed to listen on {addr}: is the port in use?")
        await self._server.start()

    def open(self, handlers: dict[Method[Any, Any], tuple[frozenset[str], Handler]]) -> None:
        for_managers = {method: entry for method, entry in handlers.items() if entry[0] == MANAGERS}
        self._handler.open(make_service_handler(for_managers, verify=self._verify_manager))
        for_others = {method: entry for method, entry in handlers.items() if method not in for_managers}
        self._handler.open(make_service_handler(for_others, verify=self._tls.verify))

    async def stop(self) -> None:
        await self._server.stop(STOP_GRACE_S)

    def _verify_manager(self, certificate: x509.Certificate, chain_pem: bytes) -> None:
        """Calls reserved for managers are closed to a demoted manager, although its old certificate is still valid.

        Only after the node has a newer certificate: a lagging manager may not have heard of a promotion yet, and must
        still listen to the promoted node, which may be its leader.
        """
        self._tls.verify(certificate, chain_pem)
        node = self._store.view().get(Node, subject_of(certificate).node_id)
        if node is None or role_now(node) == "manager" or not node.certificate.certificate_pem:
            return
        newest = x509.load_pem_x509_certificate(node.certificate.certificate_pem)
        if newest.not_valid_before_utc > certificate.not_valid_before_utc:
            raise errors.Forbidden(f"node {node.id} is no longer a manager")


def speaks_for(store: Store, peer: Peer, raft_id: int) -> bool:
    """A Raft id in the store belongs to its node alone."""
    for node in store.view().all(Node):
        if node.manager_status is not None and node.manager_status.raft_id == raft_id:
            return node.id == peer.node_id
    return True


class _LateHandler(grpc.GenericRpcHandler):  # type: ignore[misc]
    def __init__(self) -> None:
        self._inner: list[grpc.GenericRpcHandler] = []

    def open(self, inner: grpc.GenericRpcHandler) -> None:
        self._inner.append(inner)

    def service(self, details: grpc.HandlerCallDetails) -> grpc.RpcMethodHandler | None:
        return next(
            (method_handler for inner in self._inner if (method_handler := inner.service(details)) is not None), None
        )
