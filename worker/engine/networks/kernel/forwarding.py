"""Turns on the host's IP forwarding, and remembers for which family this daemon did so.

Blocking, in the calling thread's namespace.
"""

from collections.abc import Collection
from pathlib import Path

from api.errors import Internal
from worker.engine.networks.kernel import links6
from worker.engine.networks.kernel.sysctls import NET, write_sysctl

BOOT_ID = Path("/proc/sys/kernel/random/boot_id")
NAMESPACE = Path("/proc/thread-self/ns/net")
SWITCHES = {"ip": "ipv4/ip_forward", "ip6": "ipv6/conf/all/forwarding"}


class Forwarding:
    """One per daemon. Families are `ip` and `ip6`."""

    def __init__(self, notes: Path) -> None:
        """`notes`: the directory of the notes, one for each family. A note counts until the host boots again."""
        self._notes = notes
        self._found_on: set[str] = set()
        """The administrator has turned these on, and may route with this host. A repair does not make them ours."""

    def families_enabled_by_us(self, needed: Collection[str]) -> set[str]:
        """The families whose forwarding this daemon has turned on, or would turn on for `needed`."""
        noted = set(filter(self._was_enabled_by_us, SWITCHES))
        return noted | (set(filter(_is_off, needed)) - self._found_on)

    def turn_on(self, needed: Collection[str]) -> None:
        """Forwarding stays on, because other programs may rely on it by now. Raises Internal if the kernel's settings
        can't be written, as in some containers."""
        self._found_on |= set(needed) - self.families_enabled_by_us(needed)
        for family in filter(_is_off, needed):
            if family not in self._found_on:
                # The note comes first: a crash between the two leaves nothing undecided.
                self._notes.mkdir(parents=True, exist_ok=True)
                self._marker_path(family).write_text(_boot_and_namespace_id())
            try:
                if family == "ip":
                    write_sysctl(SWITCHES[family], "1")
                else:
                    links6.forward()
            except OSError as error:
                self._marker_path(family).unlink(missing_ok=True)
                raise Internal(f"failed to set up container networking: {error}") from error

    def _marker_path(self, family: str) -> Path:
        return self._notes / f"forwarding.{family}"

    def _was_enabled_by_us(self, family: str) -> bool:
        try:
            return self._marker_path(family).read_text() == _boot_and_namespace_id()
        except OSError:
            return False


def _is_off(family: str) -> bool:
    return (NET / SWITCHES[family]).read_text().strip() == "0"


def _boot_and_namespace_id() -> str:
    """This boot, and this network namespace."""
    return f"{BOOT_ID.read_text().strip()} {NAMESPACE.stat().st_ino}"
