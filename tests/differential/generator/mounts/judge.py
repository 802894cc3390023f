"""Decides which observations of this checkout are differences. Pure.

dockerd and 0.5.0 do not always agree, so the rules are:

- A container that started on 0.5.0 starts, and one that both refuse is refused.
- Every other value is that of dockerd or that of 0.5.0, among those on which the start had the same result.
- Nothing is writable that is read-only on dockerd.
- The container can be removed, and the daemon logs no traceback.
"""

from __future__ import annotations

from dataclasses import dataclass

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
    for subject in sorted({*ours, *dockerd, *release} - {"error"}):
        value = ours.get(subject)
        is_new = all(value != other.get(subject) for other in peers)
        is_opened = subject.startswith("writes ") and (value, dockerd.get(subject)) == ("yes", "no")
        is_fault = subject in ("removal", "log") and value is not None
        if is_new or is_opened or is_fault:
            differences.append(Difference(subject, value, dockerd.get(subject), release.get(subject)))
    return differences
