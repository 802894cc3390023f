"""Computes the usage between two readings of a node's counters, and chooses the resolution of a query. Pure."""

from collections.abc import Mapping
from typing import Final, NamedTuple

from api.types.history import RatesQuery, Usage
from api.types.usage import CounterSample, RequestCounts

SAMPLE_S: Final = 15
RESOLUTIONS: Final = {SAMPLE_S: 3600, 300: 86400, 1800: 7 * 86400}
"""For each length of a step, how long it is kept. Seconds."""
NODE: Final = ""
"""In place of a service's ID: the whole host."""


class Reading(NamedTuple):
    monotonic_s: float
    host: CounterSample
    containers: Mapping[str, tuple[str, CounterSample]]
    """By container: its service's ID and its counters."""
    requests: Mapping[str, RequestCounts] | None
    """By service ID. None: the proxy's counters are not known yet."""


def usage_between(before: Reading, now: Reading) -> dict[str, Usage]:
    """By service ID, and for `NODE`. Counters that are new or have fallen have started from zero."""
    seconds = now.monotonic_s - before.monotonic_s
    host_cpu_s = max(0, now.host.cpu_ns - before.host.cpu_ns) / 1e9
    usages = {NODE: Usage(seconds, host_cpu_s, now.host.memory_bytes * seconds)}

    def add(subject: str, usage: Usage) -> None:
        usages[subject] = Usage._make(map(sum, zip(usages.get(subject, Usage(seconds)), usage, strict=True)))

    for container, (service_id, sample) in now.containers.items():
        earlier = before.containers[container][1].cpu_ns if container in before.containers else 0
        cpu_ns = sample.cpu_ns - earlier if sample.cpu_ns >= earlier else sample.cpu_ns
        add(service_id, Usage(cpu_s=cpu_ns / 1e9, memory_byte_s=sample.memory_bytes * seconds))
    if before.requests is not None:
        for service_id, counts in (now.requests or {}).items():
            last = before.requests.get(service_id, RequestCounts(0, 0))
            last = last if last.requests <= counts.requests and last.errors <= counts.errors else RequestCounts(0, 0)
            if service_id and counts != last:
                new = Usage(requests=counts.requests - last.requests, errors=counts.errors - last.errors)
                add(service_id, new)
                add(NODE, new)
    return usages


def query_of(service_id: str, since_s: int, now_s: int) -> RatesQuery:
    """With the shortest step that reaches back so far."""
    age_s = min(max(now_s - since_s, 0), max(RESOLUTIONS.values()))
    step_s = next(step for step, kept_s in RESOLUTIONS.items() if age_s <= kept_s + step)
    return RatesQuery(service_id=service_id, step_s=step_s, start_s=(now_s - age_s) // step_s * step_s)
