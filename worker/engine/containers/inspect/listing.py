"""GET /containers/json: all containers selected by the filters, newest first. Takes no lock."""

from collections import defaultdict
from collections.abc import Mapping, Sequence

import msgspec

from api.errors import InvalidArgument, NotFound
from api.types.container import ContainerSummary
from worker.engine.containers.config.links import is_on_default_bridge, parse_link
from worker.engine.containers.deps import Deps
from worker.engine.containers.endpoints import seen_networks
from worker.engine.containers.inspect import filters as rules
from worker.engine.containers.inspect.summaries import Summaries, health_of, ports_of
from worker.engine.containers.model import BUILD_LABEL, ContainerRecord
from worker.engine.containers.rootfs.sizes import Sizes
from worker.engine.interfaces import Sandbox


class Lister:
    def __init__(self, deps: Deps, sizes: Sizes) -> None:
        self._deps = deps
        self._sizes = sizes
        self._summaries = Summaries(deps)

    async def list(
        self,
        all: bool = False,
        limit: int = 0,
        size: bool = False,
        filters: Mapping[str, Sequence[str]] | None = None,
        *,
        since: str = "",
        before: str = "",
    ) -> list[ContainerSummary]:
        """Newest first. Raises InvalidArgument for impossible filter values. The responses are shared with other
        callers, and never changed.

        Args:
            all: stopped containers, too.
            filters: a filter for the label of builds also finds the steps of BuildKit's.
            limit: at most so many, of all states; 0 or less is no limit.
            since, before: references of containers; only containers created after / before them, of all states.
        """
        filters = filters or {}
        hidden_too = any(label.partition("=")[0] == BUILD_LABEL for label in filters.get("label", ()))
        rules.check_filters(filters)
        newer_than = self._creation_time_bound([*filters.get("since", ()), *([since] if since else [])], newest=True)
        older_than = self._creation_time_bound(
            [*filters.get("before", ()), *([before] if before else [])], newest=False
        )
        ancestors = await self._images_descending_from(filters.get("ancestor", ()))
        stopped_too = all or limit > 0 or bool(since or before) or rules.shows_stopped(filters)
        listed: list[ContainerSummary] = []
        images: dict[str, set[str]] = {}
        linked = self._linked_names()
        for container in self._deps.store.all():
            if (not stopped_too and not container.live) or (container.record.hidden and not hidden_too):
                continue
            sandbox = await self._deps.networks.sandbox_of(container.id) if container.running else None
            candidate = rules.Candidate(
                container.record,
                self._network_names(container.record, sandbox) if "network" in filters else set(),
                health_of(container) or "none",
                ports_of(sandbox) if {"publish", "expose"} & filters.keys() else (),
            )
            if not rules.matches(candidate, filters, ancestors=ancestors, newer_than=newer_than, older_than=older_than):
                continue
            name = container.record.config.image
            if name not in images:
                images[name] = await self._images_of(name)
            # Otherwise the name belongs to another image now, or to none.
            shown = name if container.record.image_id in images[name] else container.record.image_id
            summary = self._summaries.of(container, sandbox, image=shown, linked=linked.get(container.id, ()))
            if size:
                writable, whole = await self._sizes.of(container.record)
                summary = msgspec.structs.replace(summary, size_rw=writable, size_root_fs=whole)
            listed.append(summary)
            if 0 < limit <= len(listed):
                break
        return listed

    def _linked_names(self) -> Mapping[str, Sequence[str]]:
        """`/parent/alias` for each link on the default bridge, by the id of the container that the link leads to."""
        link_names: defaultdict[str, set[str]] = defaultdict(set)
        for container in self._deps.store.all():
            host = container.record.host_config
            for name, alias in map(parse_link, (host.links or ()) if is_on_default_bridge(host) else ()):
                if (other := self._deps.store.find(name)) is not None:
                    link_names[other.id].add(f"/{container.record.name}/{alias}")
        return {target: sorted(names) for target, names in link_names.items()}

    def _creation_time_bound(self, references: Sequence[str], *, newest: bool) -> int | None:
        """The tightest creation time among the containers of `since` / `before`."""
        times = [self._deps.store.get(reference).record.created_ns for reference in references]
        if not times:
            return None
        return max(times) if newest else min(times)

    async def _images_descending_from(self, references: Sequence[str]) -> set[str]:
        """The images, and all images built on them. A missing image has no containers."""
        named = {image for reference in references for image in await self._images_of(reference)}
        used = {container.record.image_id for container in self._deps.store.all()} if named else set()
        return named | {image for image in used if self._deps.images.stands_on(image, named)}

    async def _images_of(self, reference: str) -> set[str]:
        """`sha256:...`, of each platform; nothing for an unknown name."""
        try:
            image = await self._deps.images.resolve(reference)
        except NotFound, InvalidArgument:
            return set()
        return {image.id, *image.platforms.values()}

    def _network_names(self, record: ContainerRecord, sandbox: Sandbox | None) -> set[tuple[str, str]]:
        endpoints = seen_networks(record, sandbox, self._deps.networks)
        return {(name, endpoint.network_id) for name, endpoint in endpoints.items()}
