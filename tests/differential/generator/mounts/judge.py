"""Decides which observations of this checkout are differences. Pure.

dockerd and 0.5.0 do not always agree, so the rules are:

- A container that started on 0.5.0 starts, and one that both refuse is refused.
- Every other value is that of dockerd or that of 0.5.0, among those on which the start had the same result.
- Nothing is writable that is read-only on dockerd.

`find_faults` needs no other engine, so it also covers the cases that only this checkout starts.
"""

from dataclasses import dataclass

from tests.differential.generator.mounts.cases import Case

_FAULTS = ("removal", "log")

Observation = dict[str, str]
"""Values by subject. `start` is `ok` or `refused`, and `error` has the engine's words, which only a report shows."""


@dataclass(frozen=True)
class Difference:
    subject: str
    ours: str | None
    dockerd: str | None
    release: str | None

    def __str__(self) -> str:
        return f"{self.subject}: {self.ours!r}, but {self.dockerd!r} on dockerd and {self.release!r} on 0.5.0"


def find_differences(ours: Observation, dockerd: Observation, release: Observation) -> list[Difference]:
    peers = [other for other in (dockerd, release) if other["start"] == ours["start"]]
    if not peers or (release["start"] == "ok" and ours["start"] != "ok"):
        return [Difference("start", *(each.get("error", each["start"]) for each in (ours, dockerd, release)))]
    differences = []
    for subject in sorted({*ours, *dockerd, *release} - {"error", *_FAULTS}):
        value = ours.get(subject)
        is_new = all(value != other.get(subject) for other in peers)
        is_opened = subject.startswith("writes ") and (value, dockerd.get(subject)) == ("yes", "no")
        if is_new or is_opened:
            differences.append(Difference(subject, value, dockerd.get(subject), release.get(subject)))
    return differences


def find_faults(case: Case, ours: Observation) -> list[str]:
    """The container can be removed, the daemon logs no traceback, and no read-only mount is writable."""
    faults = [f"{subject}: {ours[subject]}" for subject in _FAULTS if subject in ours]
    for index, mount in enumerate(case.mounts):
        # The probe writes to whichever mount is on top.
        others = [other for other in case.mounts if other is not mount]
        may_be_covered = any(mount.place.is_relative_to(other.place) for other in others)
        if "ro" in mount.options and not may_be_covered and ours.get(f"writes {index}") == "yes":
            faults.append(f"writes {index}: the mount is read-only")
    return faults
