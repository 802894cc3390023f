"""What a build may do for the certificate of a stack (docs/design/access.md). Pure."""

import re
from collections.abc import Callable, Iterable
from typing import Any, Final, Protocol

from api.rules.access.grants import Need, Scope, ungrantable_need
from api.types.base import fields_of
from api.types.build import BuildRequest
from worker.engine.images.model import ImageConfig
from worker.engine.images.reference import Reference


class BuildScope(Protocol):
    @property
    def scope(self) -> Scope:
        """With the present grants. Raises Forbidden after a revocation."""
        ...

    def may_use(self, image: str) -> bool:
        """For the ID of an image of this host."""
        ...

    def naming_needs(self, name: Reference) -> list[Need]: ...

    def require_registry(self, name: Reference) -> None:
        """Raises Forbidden."""
        ...


FREE: Final = frozenset(
    "dockerfile target platform platforms build_args labels no_cache no_cache_stages client_caches unusable_caches "  # noqa: SIM905
    "accounted pull remove force_remove limits shm_size extra_hosts auths build_id buildkit quiet aux".split()
)
"""Fields of `BuildRequest`."""
AT_USE: Final = frozenset({"contexts", "cache_from", "scanner", "locations", "tags", "host_network"})
"""They are checked where the builder finds an image, downloads, gives a name, or runs a step."""
GRANTS: Final[dict[str, Callable[[Any], Iterable[str]]]] = {
    "service_caches": lambda caches: ["build:gha-cache"],  # the daemon requests a URL of the client's choice
    "cgroup_parent": lambda parent: [f"build:cgroup-parent={parent}"],
    "network_mode": lambda mode: {f"build:{mode}-network"} - {"build:none-network"},
    "ulimits": lambda limits: [f"ulimit:{limit.name}" for limit in limits],
}


def check_request(scope: Scope, request: BuildRequest) -> None:
    """Raises Forbidden, also for a field without a class."""
    needs: list[Need] = []
    for field in fields_of(BuildRequest):
        value = getattr(request, field.name)
        if value and field.name in GRANTS:
            needs += map(Need, GRANTS[field.name](value))
        elif value and field.name not in FREE | AT_USE:
            needs.append(ungrantable_need(f"the option {field.name}"))
    scope.require("the build", needs)


def require(limits: BuildScope | None, grant: str) -> None:
    if limits is not None:
        limits.scope.require("the build", [Need(grant)])


def check_download(limits: BuildScope | None, address: str) -> None:
    """The daemon downloads from the host's network, which has more than containers reach."""
    require(limits, download_grant(address))


def download_grant(address: str) -> str:
    """An unusual address needs a grant as a whole, because parsers disagree on its host."""
    plain = re.match(r"(?:[a-z]+://(?:[\w.:%~-]+@)?([\w.:-]+)/|git@([\w.-]+):)", address, re.ASCII)
    return f"download:{plain[1] or plain[2]}" if plain else f"download:{address}"


def mark(scope: Scope) -> str:
    """Ends the recorded command of each step, and the key of each cache mount. So a scope shares no cache with others,
    and its images say whose they are."""
    if scope.includes_prefix:  # it has one more stack than an earlier certificate with the same pattern
        return f"#(stack {scope.stacks} {scope.stacks.removesuffix('*')})"
    return f"#(stack {scope.stacks})"


def is_built_by(config: ImageConfig, scope: Scope) -> bool:
    return list((config.container_config or {}).get("Cmd") or ())[-1:] == [mark(scope)]
