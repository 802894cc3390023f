"""The findings that the rules of docs/reference/data.md allow, each with its reason.

Add none that a stored fact could avoid.
"""

from tests.unit.data.pairs.model import REFUSED


def a_rollback_returns_to_its_own_path(finding):
    """The earlier image may look for the files elsewhere than the later one. The volume keeps them all."""
    replica, rows = finding.replica, finding.rows
    if finding.case.command != "rollback" or replica is None:
        return False
    if replica.spot is not None and replica.spot.place != rows.place:
        return False
    places = [replica.file.place_of(mount) for mount in replica.file.mounts_of(replica.service)]
    return replica.node == rows.node and rows.place in places


def the_path_is_no_longer_mounted(finding):
    """A rollback drops a mount, or a file drops one to which another service goes on writing."""
    replica = finding.replica
    if replica is None or replica.data_mount is not None:
        return False
    first = finding.case.first
    earlier = {first.place_of(mount) for mount in first.mounts_of(first.name)}
    is_shared = bool(finding.case.second.second_service) or replica.file.name != first.name
    return finding.case.command == "rollback" or (is_shared and replica.written_places() <= earlier)


def a_rollback_returns_to_a_directory(finding):
    """From another directory. Both often hold a release's files."""
    if finding.case.command != "rollback" or finding.replica is None or finding.replica.spot is None:
        return False
    return finding.rows.place.startswith("/") and finding.replica.spot.place.startswith("/")


def a_node_that_is_down_may_have_files(finding):
    """The model knows that a place is empty, but the managers cannot ask."""
    return finding.kind == REFUSED and finding.case.state == "node down" and "did not respond" in finding.text


LIMITS = (
    a_rollback_returns_to_its_own_path,
    the_path_is_no_longer_mounted,
    a_rollback_returns_to_a_directory,
    a_node_that_is_down_may_have_files,
)


def limit_for(finding):
    return next((limit for limit in LIMITS if limit(finding)), None)
