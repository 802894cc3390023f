"""Volumes in responses of the API. Pure."""

from api.types.volume import Volume
from worker.engine.volumes.plugins import Known


def plugin_volume_view(driver: str, known: Known) -> Volume:
    """A volume known only to a plugin."""
    volume = Volume(name=known.name, driver=driver, mountpoint="", labels=None)
    add_known(volume, known)
    return volume


def add_known(volume: Volume, known: Known | None) -> None:
    """Add the plugin's facts to `volume`."""
    if known is None:
        return
    volume.mountpoint = known.mountpoint or volume.mountpoint
    volume.created_at = known.created_at or volume.created_at
    if known.status:
        volume.status = known.status
