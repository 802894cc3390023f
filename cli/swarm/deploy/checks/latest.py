"""Tells the user that `latest` has moved on in its registry.

A service keeps the digest of its tag, because an update that nobody has asked for can migrate a database. But whoever
pushes `latest` and deploys expects the new image, and must not read only that the stack is deployed.
"""

import threading
import time
from collections.abc import Iterable
from contextlib import suppress
from typing import Final

from api.errors import ShoalError
from api.types.swarm import ServiceSpec
from cli.swarm.deploy.model import IMAGE, with_default_tag
from cli.swarm.deploy.translate.lookups import ImageLookups

RESPONSE_S: Final = 1.5
"""From the request, which runs beside the rollout. So only a deployment that changes nothing can wait for it."""


class LatestImages:
    """Asks the registries in the background."""

    def __init__(self, lookups: ImageLookups, specs: Iterable[ServiceSpec]) -> None:
        """`specs`: with their pinned images."""
        self._lookups = lookups
        self._specs = list(filter(_keeps_digest_of_latest, specs))
        self._digests: dict[str, str] = {}
        self._deadline_s = time.monotonic() + RESPONSE_S
        # The command does not wait for daemon threads when it exits.
        names = sorted({spec.labels[IMAGE] for spec in self._specs})
        self._threads = {name: threading.Thread(target=self._look_up, args=(name,), daemon=True) for name in names}
        for thread in self._threads.values():
            thread.start()

    def describe(self) -> list[str]:
        """Returns a line for each image that its registry has replaced, or has not reported in time."""
        for thread in self._threads.values():
            thread.join(max(self._deadline_s - time.monotonic(), 0))
        late = [name for name, thread in self._threads.items() if thread.is_alive()]
        outdated: dict[str, list[str]] = {}
        for spec in self._specs:
            name, pinned = spec.labels[IMAGE], spec.task_template.container_spec.image.partition("@")[2]
            if self._digests.get(name, pinned) != pinned:
                outdated.setdefault(name, []).append(spec.name)
        lines = [
            f"{', '.join(services)}: the registry has another image for {name}. To get it, deploy with --pull"
            for name, services in outdated.items()
        ]
        if late:
            lines.append(f"could not check {', '.join(late)} for another image: the registry did not respond in time")
        return lines

    def _look_up(self, name: str) -> None:
        with self._lookups.for_thread() as own, suppress(ShoalError):  # the service has its image all the same
            self._digests[name] = own.resolve_digest(name)


def _keeps_digest_of_latest(spec: ServiceSpec) -> bool:
    name = spec.labels[IMAGE]
    is_latest = "@" not in name and with_default_tag(name).endswith(":latest")
    return is_latest and "@" in spec.task_template.container_spec.image
