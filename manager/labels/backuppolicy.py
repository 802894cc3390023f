"""Which data of a service is backed up, and how: by its labels, or else by the site's default. Pure.

The default is derived here and stored in no spec. So it replaces no task, needs no grant, and has no effect on the
rules for placement and sharing, which read only labels.
"""

import posixpath
from typing import Final

from api.errors import InvalidArgument
from api.rules.labels import backuplabels
from api.rules.specs import templates
from api.rules.volumes.volumenames import bind_name
from api.types.labels import BACKUP, DEPLOYED_BY
from api.types.mountsharing import holds_data, place_of
from api.types.objects import Service
from api.types.stacks import ONE_OFF_LABEL
from api.types.swarm import Mount, TaskSpec
from manager.cron.schedule import CronSchedule, parse
from manager.labels import disposable, volumelabels
from manager.labels.volumelabels import BackupPolicy
from manager.store.view import View

DAILY: Final[CronSchedule] = parse(BACKUP, "0 3 * * *", "", "")


def policy_of(view: View, service: Service) -> BackupPolicy | None:
    """None if the service has no backups. Raises InvalidArgument naming a label."""
    if BACKUP in service.spec.labels:
        return volumelabels.backup_policy(service.spec.labels)
    site = view.site_backup()
    if site is None or not has_default(service):
        return None
    return BackupPolicy(DAILY, repository="", keep=site.settings.keep, command="", check=None, is_default=True)


def has_default(service: Service) -> bool:
    """Whether the default covers data of the service, once the site has a repository."""
    mounts = service.spec.task_template.container_spec.mounts
    return BACKUP not in service.spec.labels and any(covers(service, mount) for mount in mounts)


def has_backups(view: View, service: Service) -> bool:
    return BACKUP in service.spec.labels or (view.site_backup() is not None and has_default(service))


def uses_site_repository(service: Service) -> bool:
    return volumelabels.inherits_repository(service.spec.labels) or has_default(service)


def covers(service: Service, mount: Mount) -> bool:
    """Whether the service's backups include this named volume or directory."""
    spec = service.spec
    if BACKUP in spec.labels:  # more data would change the tag by which its retention finds the earlier snapshots
        return backuplabels.covers_mount(spec.labels, mount)
    if DEPLOYED_BY not in spec.labels or ONE_OFF_LABEL in spec.labels:
        return False
    if mount.read_only or disposable.covers_path(spec.labels, mount.target):
        return False
    # Any other path may be shared storage, or a whole disk that other tools back up.
    if mount.type == "bind" and not is_project_directory(service, place_of(mount)):
        return False
    return backuplabels.can_copy_mount(spec, mount)


def is_project_directory(service: Service, path: str) -> bool:
    return service.data is not None and path in service.data.project_paths and holds_data(path)


def volume_names(service: Service, slot: int, template: TaskSpec | None = None) -> list[str]:
    """The volumes in the slot's snapshots."""
    if BACKUP in service.spec.labels:
        return volumelabels.volume_names(service, slot, template)
    return sorted({_expand(service, slot, mount) for mount in _covered_mounts(service, template, "volume")} - {""})


def bind_sources(service: Service, slot: int, template: TaskSpec | None = None) -> dict[str, str]:
    """The host directories in the slot's snapshots, by their names there."""
    mounts = _covered_mounts(service, template, "bind")
    sources = {bind_name(posixpath.normpath(mount.target)): _expand(service, slot, mount) for mount in mounts}
    return {name: source for name, source in sources.items() if source}


def _covered_mounts(service: Service, template: TaskSpec | None, kind: str) -> list[Mount]:
    mounts = (template or service.spec.task_template).container_spec.mounts
    return [mount for mount in mounts if mount.type == kind and covers(service, mount)]


def _expand(service: Service, slot: int, mount: Mount) -> str:
    known = templates.make_context(service_name=service.spec.name, labels=service.spec.labels, slot=slot)
    try:
        return templates.expand(mount.source, known, "mount")
    except InvalidArgument:  # the node rejects such a task
        return ""


def list_directories(view: View) -> list[str]:
    """The host directories that backups include, or will once the site has a repository."""
    mounts = (mount for service in view.all(Service) for mount in _covered_mounts(service, None, "bind"))
    return sorted(set(map(place_of, mounts)))
