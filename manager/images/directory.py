"""The leader's responses to nodes about images: where to fetch one, who may fetch it, and which ones are needed.

All but the order of recent downloads, and which nodes decline spare copies, follows from the store. A new leader has
nothing to rebuild.
"""

from typing import Any, Final

from msgspec.structs import replace

from api.errors import Forbidden
from api.rpc.methods import Method
from api.rpc.server import Handler, Peer
from api.rpc.swarm_methods import IMAGES_ACCESS, IMAGES_LOCATE, IMAGES_NEEDED, NODES
from api.types.imagetransfer import (
    ImageAccessRequest,
    ImageAck,
    ImageSource,
    ImageSources,
    NeededImages,
    NeededImagesRequest,
    WantedImage,
)
from base.clock import NS
from manager.controlapi.lookup import hostname_of
from manager.images import placement, spares
from manager.spec.peers import address_of
from manager.store.store import Store

CHAIN_LENGTH: Final = 8
"""Nodes that download an image at the same time form a chain, so that each sends it only once. Beyond this length,
a further chain branches off each of these nodes, which keeps the way to the last node short."""
REMEMBERED_NS: Final = 600 * NS


class ImageDirectory:
    def __init__(self, store: Store) -> None:
        self._store = store
        self._downloads: dict[WantedImage, dict[str, int]] = {}
        """The tickets of recent downloads by node, the oldest first."""
        self._ticket = 0
        self._declining: dict[str, frozenset[str] | None] = {}
        """A `spares.Declining`, by each node's last request."""

    def handlers(self) -> dict[Method[Any, Any], tuple[frozenset[str], Handler]]:
        """For `api.rpc.server.make_service_handler`."""
        return {
            IMAGES_LOCATE: (NODES, self.locate),
            IMAGES_ACCESS: (NODES, self.check_access),
            IMAGES_NEEDED: (NODES, self.needed),
        }

    async def locate(self, image: WantedImage, peer: Peer) -> ImageSources:
        """Raises Forbidden for an image that the node does not need."""
        self._check_may_fetch(peer.node_id, image)
        view = self._store.view()
        nodes = {node.id: node for node in placement.available_nodes(view) if node.id != peer.node_id}
        earlier = [node_id for node_id in self._register_download(image, peer.node_id) if node_id in nodes]
        keepers, runners = placement.keepers_of(view, image), placement.find_nodes_that_ran(view, image)
        managers = [node.id for node in nodes.values() if node.role == "manager"]
        parent = [earlier[-1 if len(earlier) < CHAIN_LENGTH else -CHAIN_LENGTH]] if earlier and image.id else []
        # Any node may have the last copy of a pinned image, or of a digest whose registry has not given its ID.
        # Other images are not worth asking them all, and plain services keep Swarm's meaning.
        is_last_resort = not image.reference or (not image.id and spares.is_deployed(view, image.reference))
        order = [*parent, *keepers, *runners, *self._spare_keepers(image), *reversed(earlier)]
        order += nodes if is_last_resort else managers
        trusted = {*managers, *(runners if "@" not in image.reference else ())}
        sources = [
            ImageSource(address=address_of(node), hostname=hostname_of(node), trusted=node.id in trusted)
            for node_id in dict.fromkeys(order)
            if (node := nodes.get(node_id)) is not None
        ]
        return ImageSources(sources=sources, ticket=self._ticket)

    def _register_download(self, image: WantedImage, node_id: str) -> list[str]:
        """Give a download the next ticket. Returns the nodes that began to download the image before."""
        self._ticket = max(self._ticket + 1, self._store.clock.now_ns())
        since = self._ticket - REMEMBERED_NS
        # A node chooses the ID, so it is not part of the key for a reference: that bounds this table by the specs.
        key = WantedImage(reference=image.reference) if image.reference else image
        self._downloads = {
            download_key: nodes for download_key, nodes in self._downloads.items() if max(nodes.values()) > since
        }
        earlier = {
            downloader: at
            for downloader, at in self._downloads.get(key, {}).items()
            if downloader != node_id and at > since
        }
        self._downloads[key] = earlier | {node_id: self._ticket}
        return list(earlier)

    async def check_access(self, request: ImageAccessRequest, peer: Peer) -> ImageAck:
        self._check_may_fetch(request.node_id, request.image)
        return ImageAck()

    async def needed(self, request: NeededImagesRequest, peer: Peer) -> NeededImages:
        view = self._store.view()
        needed = placement.find_needed_images(view, peer.node_id, request)
        if request.takes_spares:
            self._declining[peer.node_id] = frozenset(request.oversized)
            return replace(needed, spares=spares.find_spares(view, peer.node_id, self._declining))
        if request.takes_spares is not None:
            self._declining[peer.node_id] = None
        return needed

    def _spare_keepers(self, image: WantedImage) -> list[str]:
        return spares.keepers_of(self._store.view(), image.reference, self._declining) if image.reference else []

    def _check_may_fetch(self, node_id: str, image: WantedImage) -> None:
        if not placement.may_fetch(self._store.view(), node_id, image) and node_id not in self._spare_keepers(image):
            raise Forbidden(f"node {node_id} may not fetch image {image.reference or image.id}: no task of it needs it")
