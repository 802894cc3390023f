"""Refuses a package that would skip a release. Managers notice a skip only after the installation. Pure."""

from collections.abc import Iterable

from api.errors import Conflict
from api.types.levels import OLDEST_RELEASE
from api.types.swarm_views import NodeView
from base.text import parse_release_series
from cli.swarm.nodes.state import name_of


def check_no_skip(nodes: Iterable[NodeView], node_id: str, version: str) -> None:
    """Raises Conflict. The release that the node itself has does not count, because stored data always opens."""
    oldest = _oldest_peer(version)
    others = (node for node in nodes if node.id != node_id and node.status.state == "ready")
    too_old = [
        node
        for node in others
        if () < parse_release_series(node.description.engine.engine_version) < parse_release_series(oldest)
    ]
    if too_old:
        names = ", ".join(sorted(map(name_of, too_old)))
        raise Conflict(
            f"{version} was not installed: the release on {names} is too old, because a swarm mixes only "
            f"consecutive releases. Install {oldest} on all nodes first: shoal node upgrade --package FILE"
        )


def check_plan(nodes: Iterable[NodeView], order: Iterable[NodeView], version: str) -> None:
    """Raises Conflict. The first node that changes its release decides: if it may, no old node is left."""
    for node in order:
        if parse_release_series(node.description.engine.engine_version) != parse_release_series(version):
            check_no_skip(nodes, node.id, version)
            return


def _oldest_peer(version: str) -> str:
    """Returns the oldest release that can share a swarm with `version`, or "" if every release can."""
    series = parse_release_series(version)
    if series < (0, 5):  # these releases work with all earlier ones
        return ""
    major, minor = series
    # The package may be newer than this client. The last release of an earlier major version cannot be computed.
    return f"{major}.{minor - 1}.0" if minor else OLDEST_RELEASE
