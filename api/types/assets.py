"""What services and tasks store for the label `shoal.assets` (`manager.assets.images`)."""

from __future__ import annotations

from api.types.base import Record
from api.types.swarm import ContainerSpec, PinnedImage, TaskSpec


class AssetImage(Record, frozen=True, kw_only=True):
    """An image that a service has run."""

    reference: str
    pin: PinnedImage | None = None

    @classmethod
    def of(cls, template: TaskSpec) -> AssetImage:
        return cls(reference=template.container_spec.image, pin=template.pinned_image)

    @property
    def key(self) -> str:
        """The same for the same content, as far as a spec tells it."""
        return self.pin.id if self.pin is not None else self.reference.rpartition("@")[2]

    @property
    def template(self) -> TaskSpec:
        """For the rules about the images of tasks."""
        return TaskSpec(container_spec=ContainerSpec(image=self.reference), pinned_image=self.pin)
