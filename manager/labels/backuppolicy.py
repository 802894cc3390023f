"""Which data of a service is backed up, and how: by its labels, or else by the site's default. Pure.

The default is derived here and stored in no spec. So it replaces no task, needs no grant, and has no effect on the
rules for placement and sharing, which read only labels.
"""

import posixpath
from typing import Final

from api.errors import InvalidArgument
from api.rules.labels import backuplabels
from api.rules.specs import templates
from api.rules.volumes import datamounts
from api.rules.volumes.volumenames import bind_name
from api.types.labels import BACKUP, DEPLOYED_BY
from api.types.mountsharing import has_path, is_local_volume, place_of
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


def is_data(service: Service, mount: Mount) -> bool:
    """Whether the rules for data apply to this mount. Services of `docker` commands keep Docker's meaning."""
    labels = service.spec.labels
    ignored = service.data.ignored_paths if service.data is not None else ()
    return DEPLOYED_BY in labels and ONE_OFF_LABEL not in labels and datamounts.is_data(mount, ignored)


def needs_backup(service: Service, mount: Mount) -> bool:
    return is_data(service, mount) and not disposable.covers_path(service.spec.labels, mount.target)


def covers(service: Service, mount: Mount) -> bool:
    """Whether the service's backups include this named volume or path. A label only adds to the default's data."""
    if backuplabels.covers_mount(service.spec.labels, mount):
        return True
    return needs_backup(service, mount) and backuplabels.can_copy_mount(service.spec, mount)


def is_project_path(service: Service, path: str) -> bool:
    return service.data is not None and path in service.data.project_paths


def volume_names(service: Service, slot: int, template: TaskSpec | None = None) -> list[str]:
    """The volumes in the slot's snapshots."""
    mounts = [mount for mount in _covered_mounts(service, template) if is_local_volume(mount) and not has_path(mount)]
    return sorted({_expand(service, slot, mount) for mount in mounts} - {""})


def bind_sources(service: Service, slot: int, template: TaskSpec | None = None) -> dict[str, str]:
    """The host directories and files in the slot's snapshots, by their names there."""
    return _name_paths(service, slot, _covered_mounts(service, template))


def list_data_paths(service: Service, slot: int) -> dict[str, str]:
    """As `bind_sources`, with the data that has no backups."""
    mounts = service.spec.task_template.container_spec.mounts
    mounts = [mount for mount in mounts if is_data(service, mount) or covers(service, mount)]
    listed = _name_paths(service, slot, mounts)
    return {name: posixpath.normpath(path) for name, path in listed.items()}


def _name_paths(service: Service, slot: int, mounts: list[Mount]) -> dict[str, str]:
    paths = filter(has_path, mounts)
    sources = {bind_name(posixpath.normpath(mount.target)): _expand(service, slot, mount) for mount in paths}
    return {name: source for name, source in sources.items() if source}


def _covered_mounts(service: Service, template: TaskSpec | None) -> list[Mount]:
    mounts = (template or service.spec.task_template).container_spec.mounts
    return [mount for mount in mounts if covers(service, mount)]


def _expand(service: Service, slot: int, mount: Mount) -> str:
    known = templates.make_context(service_name=service.spec.name, labels=service.spec.labels, slot=slot)
    try:
        # A path is not normalized, because its spelling is the origin of its earlier snapshots.
        return templates.expand(mount.source if mount.type == "bind" else place_of(mount), known, "mount")
    except InvalidArgument:  # the node rejects such a task
        return ""


def list_directories(view: View) -> list[str]:
    """The host directories that backups include, or will once the site has a repository."""
    mounts = (mount for service in view.all(Service) for mount in _covered_mounts(service, None))
    return sorted({place_of(mount) for mount in mounts if has_path(mount)})
