"""The leader's operations on the site's backup settings, and the steps of a restore. Each step can be repeated."""

from collections.abc import Callable
from functools import partial
from typing import Any, Final

from msgspec.structs import replace

from api.errors import Conflict, InvalidArgument
from api.types.alerts import AlertSettings
from api.types.httpproxy import HttpCertificate, HttpConfig
from api.types.objects import Meta, Node, Service, SwarmNetwork
from api.types.site import SiteBackup, SiteRestore
from api.types.volumesets import VolumeSet
from manager import operations as ops
from manager.data import homes
from manager.data.locations import location_of
from manager.data.membership import services_of
from manager.labels.definitions import is_replicated
from manager.labels.volumelabels import inherits_repository
from manager.replication import seeds
from manager.site.ingress import needs_replacement
from manager.site.objects import labelled_nodes
from manager.site.takeover import end_isolation
from manager.store.store import Batch, Store
from manager.store.tables import DECODERS
from manager.store.transitions import Component
from manager.store.view import View
from manager.volumes.backups import refuse_rehearsal, require_site

NOT_SET_UP: Final = "the site has no backup: shoal site set turns it on"
_REPLACED: Final = (HttpConfig, HttpCertificate, AlertSettings)
"""The new swarm may have made these by itself. Any other object that exists is from an interrupted import."""


def handlers(store: Store) -> ops.Handlers:
    async def run(change: Callable[[Any, Batch], None], operation: ops.Operation) -> None:
        await store.update(Component.CONTROL_API, partial(change, operation))

    async def take_over(operation: ops.Operation) -> None:
        await run(_take_over_site, operation)
        while await store.update(Component.CONTROL_API, end_isolation):
            pass

    return {
        ops.SetSiteBackup: partial(run, _configure_backups),
        ops.RequestSiteBackup: partial(run, _request_backup),
        ops.BeginSiteRestore: partial(run, _begin_restore),
        ops.ImportSiteObjects: partial(run, _import_objects),
        ops.ReleaseRestoredService: partial(run, _release_restored_service),
        ops.TakeOverSite: take_over,
    }


def _configure_backups(operation: ops.SetSiteBackup, batch: Batch) -> None:
    """A swarm that was replaced becomes a site of its own when it leaves the repository."""
    refuse_rehearsal(batch.view)
    stored, settings, cluster = batch.view.site_backup(), operation.settings, batch.view.cluster()
    if cluster is not None and cluster.declines_backups != (settings is None):
        batch.put(replace(cluster, declines_backups=settings is None))
    if settings is None:
        _turn_off_backups(batch, stored)
    elif stored is None:
        batch.put(_request_data(SiteBackup(settings=settings, since=batch.now, requested=1), batch.now))
    elif stored.settings.repository_id == settings.repository_id:
        requested = stored.requested if stored.replaced_by else stored.requested + 1
        batch.put(_request_data(replace(stored, settings=settings, requested=requested, checked_at=0), batch.now))
    else:  # nothing that is known about the last repository applies to this one
        fresh = SiteBackup(meta=stored.meta, settings=settings, ancestors=stored.ancestors, since=batch.now)
        fresh = _request_data(fresh, batch.now)
        taken_over_at = batch.now if stored.replaced_by else stored.taken_over_at
        batch.put(replace(fresh, requested=stored.requested + 1, term=stored.term, taken_over_at=taken_over_at))


def _turn_off_backups(batch: Batch, stored: SiteBackup | None) -> None:
    heirs = sorted(service.spec.name for service in batch.view.all(Service) if inherits_repository(service.spec.labels))
    if heirs:
        raise Conflict(
            f"the backups of {', '.join(heirs)} use the site's repository. First give them the labels "
            "shoal.backup.repository and shoal.backup.secret, or remove their label shoal.backup"
        )
    if stored is not None:
        batch.delete(stored)


def _request_backup(operation: ops.RequestSiteBackup, batch: Batch) -> None:
    require_site(batch.view)
    stored = batch.view.site_backup()
    if stored is None:
        raise Conflict(NOT_SET_UP)
    if operation.check:
        stored = replace(stored, checked_at=0, check_all=True)
    batch.put(_request_data(replace(stored, requested=stored.requested + 1), batch.now))


def _request_data(site: SiteBackup, now: int) -> SiteBackup:
    """Each slot answers with a backup (`manager.volumes.siterequests`)."""
    return replace(site, requested_at=now, includes_labels=True)


# --- restores ---------------------------------------------------------------------------------------------------------


def _begin_restore(operation: ops.BeginSiteRestore, batch: Batch) -> None:
    view, cluster = batch.view, batch.view.cluster()
    if view.site_restore() is not None or view.site_backup() is not None or view.all(Service) or cluster is None:
        raise Conflict("this swarm has changed since the restore was planned. Run the command again")
    batch.put(operation.restore)
    batch.put(operation.backup)
    old = operation.spec
    spec = replace(
        cluster.spec,
        labels=old.labels | cluster.spec.labels,
        orchestration=old.orchestration,
        task_defaults=old.task_defaults,
    )
    confined = sorted({*cluster.confined_stacks, *operation.confined_stacks})
    # With another version key, the next deployment would rename all secrets and configs, and so replace the tasks.
    batch.put(replace(cluster, spec=spec, version_key=operation.version_key, confined_stacks=confined))
    for node in labelled_nodes(view, operation.node_labels):
        if node != view.get(Node, node.id):
            batch.put(node)


def _import_objects(operation: ops.ImportSiteObjects, batch: Batch) -> None:
    restore = _restore_of(batch.view)
    if restore.imported:
        return  # an object that is missing now was removed by a user
    items = [DECODERS[table].decode(data) for table, data in operation.objects]
    # Networks come before services, so no task has an address on the ingress network yet.
    ingress = batch.view.ingress()
    if ingress and needs_replacement(batch.view, [item for item in items if isinstance(item, SwarmNetwork)]):
        batch.delete(ingress)
    for item in items:
        stored = batch.view.get(type(item), item.id)
        if stored is None:
            batch.put(replace(item, meta=Meta()))
        elif isinstance(item, _REPLACED):
            batch.put(replace(item, meta=stored.meta))
    if operation.is_last:
        batch.put(replace(restore, imported=True))


def _release_restored_service(operation: ops.ReleaseRestoredService, batch: Batch) -> None:
    """What still refers to a lost node now refers to its successor: the data is there, or the user does without it."""
    view, restore = batch.view, _restore_of(batch.view)
    held = [service_id for service_id in restore.held if service_id != operation.service_id]
    if held == restore.held:
        return
    restored = dict(restore.restored)
    for snapshot, volumes in operation.restored.items():
        restored[snapshot] = sorted({*restored.get(snapshot, ()), *volumes})
    batch.put(replace(restore, held=held, restored=restored))
    service = view.get(Service, operation.service_id)
    if service is None:
        return
    for volume_set in view.all(VolumeSet):
        member_ids = {member.id for member, _ in services_of(view, volume_set)}
        if service.id in member_ids and member_ids.isdisjoint(held) and volume_set.node_id in restore.successors:
            batch.delete(volume_set)
    successors = restore.successors | operation.nodes
    moved = homes.with_successors(service, successors)
    if is_replicated(service.spec.labels):
        moved = _unpin_unrestored_members(view, moved, batch.now)
    if moved != service:
        batch.put_state(moved)
    location = location_of(view, service.spec.labels)
    if location is not None and location.node_id in successors:
        batch.put(replace(location, node_id=successors[location.node_id]))


def _unpin_unrestored_members(view: View, service: Service, now: int) -> Service:
    """The members that have no volumes here may take any free node, once one that has the data has started."""
    restored = {
        number
        for volume_set in view.all(VolumeSet)
        if view.get(Node, volume_set.node_id) is not None
        for member, number in services_of(view, volume_set)
        if member.id == service.id
    }
    for number in service.slots.keys() - restored:
        service = homes.with_home(service, number, "", view.tasks_of_slot(service.id, number), now)
    return seeds.with_seed(service, min(restored), now) if restored else service


def _take_over_site(operation: ops.TakeOverSite, batch: Batch) -> None:
    backup = batch.view.site_backup()
    if backup is None or not backup.replaced_by:
        restore = _restore_of(batch.view)
        if not restore.imported:
            raise Conflict("the restore was interrupted: repeat your shoal site restore command")
        if not restore.rehearsal:
            return
        batch.put(replace(restore, rehearsal=False))
    if backup is not None:
        term = max(backup.term, operation.term)
        backup = replace(backup, since=batch.now, taken_over_at=batch.now, replaced_by="", term=term)
        batch.put(replace(backup, requested=backup.requested + 1))


def _restore_of(view: View) -> SiteRestore:
    restore = view.site_restore()
    if restore is None:
        raise InvalidArgument("this swarm was not restored from a site backup")
    return restore
