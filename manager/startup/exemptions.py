"""How the command behind an update loosens the check of a new version's responses (`responses.py`). Pure.

The command's lock ends with the command, but its update can go on, as after `--detach` or until a canary's promotion.
So the service stores which version is exempt (`Service.unchecked_digest`).
"""

from msgspec.structs import replace

from api.rules.labels import httplabels
from api.types.labels import STACK_LABEL
from api.types.objects import Service
from api.types.stacks import StackLock, StackRevision
from api.types.swarm import ServiceSpec
from base.clock import NS
from manager.spec import updatestatus
from manager.spec.specequal import specs_equal
from manager.startup import versions
from manager.store.view import View


def record_exemption(view: View, before: Service, after: Service, now: int) -> Service:
    """Returns `after`, which a client's update has made of `before`."""
    is_same_version = specs_equal(before.spec.task_template, after.spec.task_template)
    if is_same_version and not httplabels.replaces_task(before.spec.labels, after.spec):
        # The flag also frees an unfinished update that is deployed again.
        lock = _find_lock(view, after, now)
        if lock is None or not lock.allows_closed_ports:
            return after
    is_probed = httplabels.HOST in after.spec.labels or updatestatus.starts_first(after)
    if is_probed and _exempts(view, before, now):
        return replace(after, unchecked_digest=versions.digest_of(after.spec.task_template))
    return replace(after, unchecked_digest="")


def is_exempt(service: Service) -> bool:
    return bool(service.unchecked_digest) and service.unchecked_digest == versions.digest_of(service.spec.task_template)


def find_deployment(view: View, service: Service, now: int) -> StackRevision | None:
    """Returns the revision of the running command that changes the service."""
    lock = _find_lock(view, service, now)
    revision = _find_revision(view, lock, 0) if lock is not None else None
    return revision if revision is not None and service.spec.name in revision.planned else None


def choose_grace_s(view: View, service: Service, now: int) -> int:
    """Returns `ResponseCheck.grace_s`. After `shoal env set`, a person may still have to give the database the new
    password, so the errors count only after the time for which an update watches a task."""
    revision = find_deployment(view, service, now)
    if revision is None or not revision.origin.changed_values:
        return 0
    # An image can have a health check too, so the longest watch is assumed.
    return (updatestatus.active_update_config(service).monitor + updatestatus.EARLY_MAX_NS) // NS


def _exempts(view: View, service: Service, now: int) -> bool:
    """Whether the holder of the stack's lock allows errors, or returns the service to an earlier version."""
    lock = _find_lock(view, service, now)
    if lock is None:
        return False
    if lock.allows_closed_ports or lock.is_leaders:  # the leader only restores
        return True
    revision = _find_revision(view, lock, 0)
    if revision is None:
        return False
    # A deployment updates each planned service once. Any other update is a restoration after its failure.
    was_updated = service.update_status is not None and service.update_status.started_at >= revision.time
    if revision.rollback_to or was_updated or service.spec.name not in revision.planned:
        return True
    return _stops_a_service(revision, _find_revision(view, lock, 1))


def _stops_a_service(revision: StackRevision, earlier: StackRevision | None) -> bool:
    """Whatever calls a server that is scaled to 0 is expected to fail. Nothing calls a worker."""
    if earlier is None:
        return False
    running = {spec.name for spec in earlier.services if not _is_stopped(spec)}
    if revision.pending is not None:
        running.intersection_update(revision.pending.listening)
    return any(
        spec.name in running and spec.name in revision.planned for spec in filter(_is_stopped, revision.services)
    )


def _is_stopped(spec: ServiceSpec) -> bool:
    return spec.mode.replicated is not None and spec.mode.replicated.replicas == 0


def _find_lock(view: View, service: Service, now: int) -> StackLock | None:
    lock = view.get(StackLock, service.spec.labels.get(STACK_LABEL, ""))
    return lock if lock is not None and lock.is_live(now) else None


def _find_revision(view: View, lock: StackLock, steps_back: int) -> StackRevision | None:
    return view.get(StackRevision, f"{lock.id}/{lock.revision - steps_back}")
