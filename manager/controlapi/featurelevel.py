"""The feature levels of a swarm's managers during an upgrade (`api.types.levels`). Pure."""

from api.errors import NotSupported
from api.types.levels import Need, level_needed_by
from api.types.objects import Node, Service, SwarmNetwork
from manager.labels.validate import required_level as needed_by_labels
from manager.store.tables import TABLES
from manager.store.view import View


def check_level(view: View, needed: Need, node_id: str) -> None:
    """Raises NotSupported for a need above the level of any manager. This manager, `node_id`, does not count: it may
    not have described itself yet."""
    for node in view.all(Node) if needed.level else ():
        # An outdated manager is left to `manager.releasegate`: its record blocks nothing while it is down.
        if node.manager_status is None or node.id == node_id or node.is_outdated:
            continue
        if not node.has_level(needed.level):
            name = node.shown_name
            raise NotSupported(f"{needed.field}: manager {name} runs a release without it: upgrade all managers first")


def check_joiner(view: View, level: int) -> None:
    """Raises NotSupported for a manager of a release that can't read, or would forget, parts of the swarm's state."""
    present = highest_need(view)
    if level < present.level:
        raise NotSupported(
            f"this swarm has {present.field}, which the release of this manager does not know: upgrade it first"
        )


def highest_need(view: View) -> Need:
    """The highest need in the whole store."""
    needs = [Need(table.level, table.name) for table in TABLES.values() if table.level and not view.is_empty(table)]
    cluster = view.cluster()
    if cluster is not None:
        needs.append(level_needed_by(cluster.spec))
    needs += [
        max(level_needed_by(service.spec), needed_by_labels(service.spec.labels)) for service in view.all(Service)
    ]
    needs += [level_needed_by(network.spec) for network in view.all(SwarmNetwork)]
    return max(needs, default=Need(), key=lambda need: need.level)
