"""Messages with which nodes find images on each other and transfer them (`worker.distribution`, `manager.images`)."""

from __future__ import annotations

from typing import Final

from api.types.base import Record
from api.types.peers import PeerAddress
from api.types.swarm import PinnedImage

IMAGES_SERVICE: Final = "images"
"""On the peer channel: an `ImageRequest`, then an `ImageDescription`, or `BlobStatus` messages and the blob."""
SYNC_SERVICE: Final = "images-sync"
"""On the peer channel: a manager tells a node to send its `NeededImagesRequest` now."""


class WantedImage(Record, frozen=True, kw_only=True):
    """A pinned image has only an ID. An image of a registry has a reference, and an ID once its manifest is known."""

    id: str = ""
    reference: str = ""
    """As the task's spec has it."""


# --- between a node and the leader ------------------------------------------------------------------------------


class ImageSource(Record, frozen=True, kw_only=True):
    address: PeerAddress
    hostname: str = ""
    trusted: bool = False
    """This node may say which image a reference stands for, when neither the registry nor a digest does."""


class ImageSources(Record, frozen=True, kw_only=True):
    sources: list[ImageSource] = []
    """Nodes that may have the image or be downloading it, the best first."""
    ticket: int = 0
    """The place of this download among all. A node waits only for downloads with a lower ticket, so no two nodes wait
    for each other."""


class ImageAccessRequest(Record, frozen=True, kw_only=True):
    """May this node have the image? The response is an error if not."""

    node_id: str
    image: WantedImage


class ImageAck(Record, frozen=True, kw_only=True):
    pass


class NeededImagesRequest(Record, frozen=True, kw_only=True):
    """Which of the node's images do services need?"""

    ids: list[str] = []
    names: list[str] = []
    """The last path components of the images' names, without tags."""
    takes_spares: bool | None = None
    """Whether the node accepts spare copies of pulled images now. None: it does not ask for them."""
    oversized: list[str] = []
    """The references of spare copies for which the node has no room."""


class NeededImages(Record, frozen=True, kw_only=True):
    ids: list[str] = []
    """Those of the request that a spec is pinned to."""
    references: list[str] = []
    """The images of specs that may stand for the names of the request."""
    keep: list[PinnedImage] = []
    """The node has to keep a copy of these."""
    spares: list[str] = []
    """The references of pulled images that the node should have too, and fetches only from other nodes."""


# --- between two nodes ------------------------------------------------------------------------------------------


class ImageRequest(Record, frozen=True, kw_only=True):
    image: WantedImage
    ticket: int = 0
    blob: str = ""
    """The digest of one of the image's layers; empty asks for the description."""


class LayerBlob(Record, frozen=True, kw_only=True):
    digest: str
    size: int


class ImageDescription(Record, frozen=True, kw_only=True):
    config: bytes
    layers: list[LayerBlob] = []
    """As the node stores them: another node may have the same layer with another compression."""
    digest: str = ""
    """The registry's digest for the requested reference."""
    documents: list[bytes] = []
    """The index, if there is one, and the manifest, which lead from that digest to the configuration."""


class BlobStatus(Record, frozen=True, kw_only=True):
    pending: bool = False
    """The node is still downloading the blob, and another status follows. Otherwise the data follows."""
