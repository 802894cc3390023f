"""Which services return to their earlier versions after a failure. Pure."""

from collections.abc import Collection

from api.rules.rollout.reasons import Code
from api.rules.rollout.state import Service, Terms


def choose_returning(terms: Terms, restorable: Collection[str], owners: Collection[str]) -> set[str]:
    """After a broken address, nothing shows which service is at fault. So all changed ones return, unless that could
    damage their data. `owners`: the services that had or have the broken addresses."""
    changed = {name: terms.services[name] for name in restorable if name in terms.services}
    updated = {name for name, service in changed.items() if service.has_earlier_version and not service.is_job}
    new = {name for name, service in changed.items() if service.is_server} - updated
    rolling_back = {name for name in updated | new if changed[name].failure_action == "rollback"}
    returning = {name for name in updated if why_staying(changed[name], is_owner=name in owners) is None}
    # A renamed service and its predecessor return together, or not at all.
    superseded = {old for name in updated - returning for old in changed[name].upgraded_predecessors}
    removed = terms.removed.intersection(restorable) - superseded
    if not removed:
        return returning | (new & rolling_back).intersection(owners)
    # A new service may be the successor of a removed one, and have its routes or ports.
    returning |= new
    if rolling_back != updated | new and not returning & rolling_back:
        return set()  # the user has asked to keep the failed state
    return returning | removed


def why_staying(service: Service, *, is_owner: bool = False) -> Code | None:
    """Returns None if an updated service returns to its earlier version."""
    if service.failure_action != "rollback":
        return Code.CONTINUES if service.failure_action == "continue" else Code.PAUSES
    return Code.UPGRADED_FILES if service.may_upgrade_files and not is_owner else None
