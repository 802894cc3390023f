"""What a stack has in the swarm now."""

import contextlib
import json
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any

import msgspec

from api.client.client import Client
from api.errors import NotFound
from api.types import lenient
from api.types.swarm import ServiceSpec
from api.types.swarm_views import ServiceView, SpecView
from cli.swarm.deploy.model import ONE_OFF, SOURCE, STACK

Json = dict[str, Any]


class Deployed(msgspec.Struct, frozen=True):
    """A service."""

    id: str
    version: int
    spec: ServiceSpec
    update_state: str = ""
    previous_spec: ServiceSpec | None = None
    is_pinned: bool = False
    """Its tasks run a manager's build, and not a registry's image."""
    is_stopped: bool = False

    @property
    def was_rolled_back_by_swarm(self) -> bool:
        """After a failed update or canary. Unlike a user's rollback, that leaves no previous spec."""
        return self.update_state.startswith("rollback") and self.previous_spec is None

    @property
    def specs_in_use(self) -> list[ServiceSpec]:
        """During an unfinished update, tasks of the previous spec may run, or return. A canary waits in `updating`."""
        is_unfinished = self.update_state in ("updating", "paused", "rollback_started", "rollback_paused")
        if self.previous_spec is not None and is_unfinished:
            return [self.spec, self.previous_spec]
        return [self.spec]


def to_deployed(view: ServiceView) -> Deployed:
    previous = None if view.previous_spec is msgspec.UNSET else _decode_spec(view.previous_spec)
    state = view.update_status.state if view.update_status else ""
    is_pinned = view.pinned_image is not msgspec.UNSET
    return Deployed(
        view.id, view.version.index, _decode_spec(view.spec), state, previous, is_pinned, bool(view.stopped_at)
    )


def _decode_spec(spec: object) -> ServiceSpec:
    return lenient.decode(json.dumps(spec).encode(), ServiceSpec)


def services_of(client: Client, stack: str) -> dict[str, Deployed]:
    """By name, without the one-off tasks of `shoal run`."""
    services = map(to_deployed, client.get("/services", list[ServiceView], filters={"label": [f"{STACK}={stack}"]}))
    return {service.spec.name: service for service in services if ONE_OFF not in service.spec.labels}


def specs_outside(client: Client, stack: str) -> list[ServiceSpec]:
    """Of all other services that the client may see."""
    specs = (_decode_spec(view.spec) for view in client.get("/services", list[ServiceView]))
    return [spec for spec in specs if spec.labels.get(STACK) != stack]


def list_versions(client: Client, stack: str) -> dict[str, list[SpecView]]:
    """By kind, the secrets and configs that deployments have made."""
    filters = {"label": [f"{STACK}={stack}", SOURCE]}
    reads = {kind: partial(client.get, f"/{kind}s", list[SpecView], filters=filters) for kind in ("secret", "config")}
    with client.read_ahead(reads.values()):
        return {kind: read() for kind, read in reads.items()}


def read_existing[T](client: Client, reads: Mapping[str, Callable[[], T]]) -> dict[str, T]:
    """The result of each function that does not raise NotFound. They must suit `Client.read_ahead`."""
    results = {}
    with client.read_ahead(reads.values()):
        for name, read in reads.items():
            with contextlib.suppress(NotFound):
                results[name] = read()
    return results


def replicas_of(spec: ServiceSpec, current: Deployed | None) -> int:
    """Without a count in the file, a service keeps its own."""
    candidates = [spec] if current is None else [spec, current.spec]
    for candidate in candidates:
        replicated = candidate.mode.replicated
        if replicated is not None and replicated.replicas is not None:
            return replicated.replicas
    return 1
