"""The record of a volume."""

from api.types.base import Record
from api.types.volume import ANONYMOUS
from api.types.volumeidentity import Claim, VolumeIdentity
from worker.engine.volumes.options import LOCAL

TABLE = "volumes"


class VolumeRecord(Record, kw_only=True, frozen=True):
    name: str
    driver: str = LOCAL
    options: dict[str, str] = {}
    labels: dict[str, str] = {}
    created_ns: int = 0
    holders: tuple[str, ...] = ()
    """Containers with this volume, running or not."""
    anonymous: bool = False
    mounted: tuple[str, ...] = ()
    """Containers at work on the mount from options or from a plugin. Kept, so a new daemon does not unmount their
    volume."""
    scope: str = "local"
    mountpoint: str = ""
    """The plugin's path of the volume; empty for the local driver, whose volumes have a fixed path."""
    generation: int = 0
    """Tells copies of one volume apart (`api.types.volumesets`); 0 for a volume that was created here."""
    claim: Claim | None = None
    services: tuple[str, ...] = ()
    """Those that mount it, as the leader has last said. They may have no container now."""

    @property
    def has_service_data(self) -> bool:
        return bool(self.services) or (self.claim is not None and self.claim.in_use)

    @property
    def identity(self) -> VolumeIdentity:
        return VolumeIdentity(created_ns=self.created_ns, generation=self.generation)

    @property
    def local(self) -> bool:
        return self.driver == LOCAL

    @property
    def all_labels(self) -> dict[str, str]:
        """With the label of anonymous volumes. The label is not stored, so volumes of earlier engines have it, too."""
        return {ANONYMOUS: "", **self.labels} if self.anonymous else self.labels
