"""Changes the limits of single block devices in a running container's cgroup. OCI runtimes cannot remove one.
Blocking."""

from collections.abc import Mapping, Sequence
from typing import Final

from worker.engine.runtime.cgroups import Groups
from worker.engine.runtime.spec import Throttle

_FILES: Final = {
    "throttleReadBpsDevice": ("blkio.throttle.read_bps_device", "rbps"),
    "throttleWriteBpsDevice": ("blkio.throttle.write_bps_device", "wbps"),
    "throttleReadIOPSDevice": ("blkio.throttle.read_iops_device", "riops"),
    "throttleWriteIOPSDevice": ("blkio.throttle.write_iops_device", "wiops"),
}
"""By the name of OCI's list: the file of cgroup v1, and the key in `io.max` of v2."""


def change(groups: Groups, old: Mapping[str, Sequence[Throttle]], new: Mapping[str, Sequence[Throttle]]) -> None:
    """Raises OSError."""
    directory = groups.directory("blkio")
    for name in {*old, *new}:
        values = {(throttle.major, throttle.minor): 0 for throttle in old.get(name, ())}
        values |= {(throttle.major, throttle.minor): throttle.value for throttle in new.get(name, ())}
        for (major, minor), value in values.items():
            if name == "weightDevice":
                files = (
                    ("blkio.bfq.weight_device", "blkio.weight_device") if groups.version == 1 else ("io.bfq.weight",)
                )
                file = next((file for file in files if (directory / file).exists()), "io.weight")
                text = str(value or ("0" if file == "blkio.weight_device" else "default"))
            elif groups.version == 1:
                file, text = _FILES[name][0], str(value)
            else:
                file, text = "io.max", f"{_FILES[name][1]}={value or 'max'}"
            (directory / file).write_text(f"{major}:{minor} {text}")
