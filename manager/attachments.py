"""Network attachments: addresses on the swarm's networks for standalone containers (`docker run --network`).

A node requests an attachment when such a container starts, and releases it after the container exits. It asks the
leader, whose word on addresses counts. Like the tasks of a service, the place becomes part of the knowledge of all
nodes on the network.
"""

import msgspec

from api.errors import Forbidden, Unavailable
from api.rpc.server import Peer
from api.types.dispatch import AttachRequest, AttachResponse, DetachRequest, DetachResponse
from api.types.objects import Attachment, Node, Service, SwarmNetwork, Task
from base.ids import swarm_id
from manager.allocator.networks import Addresses, Exhausted
from manager.allocator.reuse import NodeProgress, Reuse
from manager.controlapi.networks import find_network
from manager.store.store import Batch, Store
from manager.store.transitions import Component
from manager.store.view import View


class Attachments:
    """Answers nodes. On other managers than the leader the store refuses, and the node asks the next manager."""

    def __init__(self, store: Store, progress: NodeProgress | None = None) -> None:
        """`progress`: see `Reuse`."""
        self._progress = progress
        self._store = store

    async def attach(self, request: AttachRequest, peer: Peer) -> AttachResponse:
        """An attachment for a container of the calling node; its existing attachment to this network, if there is one.

        Raises NotFound, Forbidden (not attachable), Conflict (address in use), InvalidArgument, Unavailable (no address
        is left).
        """

        def change(batch: Batch) -> AttachResponse:
            view = batch.view
            network = find_network(view, request.network)
            check_attachable(network)
            if view.get(Node, peer.node_id) is None:
                raise Forbidden(f"node {peer.node_id} is not part of the swarm")
            if network.spec.of_nodes:
                return AttachResponse(
                    network_id=network.id, network_name=network.spec.name, address="", made=network.spec
                )
            reuse = Reuse(view, self._progress)
            attachment = new_attachment(view, network, request, peer.node_id, reuse)
            reuse.record(batch)
            if attachment != view.get(Attachment, attachment.id):
                batch.put(attachment)
            address = attachment.address.partition("/")[0]
            return AttachResponse(network_id=network.id, network_name=network.spec.name, address=address)

        return await self._store.update(Component.DISPATCHER, change)

    async def detach(self, request: DetachRequest, peer: Peer) -> DetachResponse:
        """Release attachments; missing ones are ignored."""

        def change(batch: Batch) -> None:
            for attachment in batch.view.attachments_on_node(peer.node_id):
                if attachment.id in request.ids:
                    batch.delete(attachment)

        await self._store.update(Component.DISPATCHER, change)
        return DetachResponse()


def check_attachable(network: SwarmNetwork) -> None:
    """Raises Forbidden with Docker's words, Unavailable for a network without addresses yet."""
    name = network.spec.name
    if not network.spec.attachable:
        raise Forbidden(f"Could not attach to network {name}: network {name} not manually attachable")
    if not network.allocated:
        raise Unavailable(f"network {name} has no addresses yet; try again in a moment")


def new_attachment(view: View, network: SwarmNetwork, request: AttachRequest, node_id: str, reuse: Reuse) -> Attachment:
    """The container's new attachment. Pure but for the new id."""
    known = next(
        (
            attachment
            for attachment in view.attachments_on_node(node_id)
            if (attachment.network_id, attachment.container_id) == (network.id, request.container_id)
        ),
        None,
    )
    if known is not None and request.address in ("", known.address.partition("/")[0]):
        return msgspec.structs.replace(known, name=request.name, aliases=request.aliases)
    networks, nodes = view.all(SwarmNetwork), view.all(Node)
    addresses = Addresses(
        networks, view.all(Service), view.all(Task), nodes, attachments=view.all(Attachment), reuse=reuse
    )
    if request.address:
        address: str | Exhausted = addresses.take_this(network.id, request.address)
    else:
        address = addresses.allocate(network.id)
    if isinstance(address, Exhausted):
        raise Unavailable(address.message)
    if known is not None:
        return msgspec.structs.replace(known, name=request.name, aliases=request.aliases, address=address)
    return Attachment(
        id=swarm_id(),
        network_id=network.id,
        node_id=node_id,
        container_id=request.container_id,
        name=request.name,
        aliases=request.aliases,
        address=address,
    )
