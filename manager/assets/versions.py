"""The versions that a service runs side by side, for the HTTP proxy. Pure."""

from collections.abc import Sequence
from typing import Final

from api.rules.labels import httplabels
from api.types.objects import Service, Task
from base.clock import NS
from manager.startup.versions import digest_of

LAST_PAGES_NS: Final = 3 * NS
"""For so long after a version has served its last page, one of its tasks stays for the files of that page."""


def number_versions(running: Sequence[Task]) -> dict[str, int]:
    """Returns the version of each task by its ID, from 1 for the oldest one. Empty if all have the same version."""
    templates = {task.spec_version: task.spec for task in running}
    if len(templates) < 2:  # the usual case needs no digest
        return {}
    digests = {spec_version: digest_of(templates[spec_version]) for spec_version in sorted(templates)}
    numbers = {digest: number for number, digest in enumerate(dict.fromkeys(digests.values()), start=1)}
    if len(numbers) < 2:
        return {}
    return {task.id: numbers[digests[task.spec_version]] for task in running}


def last_pages_ns(service: Service, old: Task, new: Task) -> int:
    """Returns how long the last task of a version is kept without traffic. Only the proxy can ask it for files."""
    if httplabels.parse_main_route(service.spec.labels) is None or digest_of(old.spec) == digest_of(new.spec):
        return 0
    return LAST_PAGES_NS
