"""The site's data that a lost disk would take with it, as one problem. Pure."""

from collections.abc import Iterator
from typing import Final, NamedTuple

from api.types.labels import DISPOSABLE
from api.types.mountsharing import place_of
from api.types.objects import Service
from api.types.overview import Problem
from api.types.site import SET_UP_COMMAND
from base.clock import NS
from manager.labels import backuppolicy
from manager.spec.checks import as_warning, swarm_problem
from manager.store.view import View
from manager.volumes import defaultbackups

GRACE_NS: Final = 24 * 3600 * NS
"""Until then it is a warning, so that a trial or a preview sends no alert."""
_NAMES_MAX: Final = 5

_NO_REPOSITORY: Final = (
    "the site has no repository",
    f"set one up with {SET_UP_COMMAND}. If other tools back the hosts up, confirm that with shoal site off",
)
_SAME_DISK: Final = (
    "the repository is on the same disk",
    "choose a repository on another disk or host, with shoal site set or the label shoal.backup.repository",
)
_UNSUPPORTED: Final = (
    "Shoal cannot back it up",
    f"shoal site says why, and how to protect it. If it may be lost, list its path in the label {DISPOSABLE}",
)
_TRACKED_FILE_HINT: Final = (
    "if it is only a file that git tracks, deploy its stack once with a client of 0.11.0 or later"
)
"""An earlier client does not say which files those are."""


class _Exposure(NamedTuple):
    service: Service
    cause: tuple[str, str]
    """With its hint."""


def find_problems(view: View, now: int) -> Iterator[Problem]:
    """A failed or overdue backup is another problem."""
    cluster = view.cluster()
    if cluster is None or cluster.declines_backups or not view.is_site:
        return
    exposures = list(_list_exposures(view))
    if not exposures:
        return
    causes = dict(exposure.cause for exposure in exposures)
    reasons = list(causes)
    if len(causes) > 1:
        reasons = [f"{why} ({_list_services([one for one in exposures if one.cause[0] == why])})" for why in causes]
    what = f"The data of {_list_services(exposures)} has no backup on another disk"
    hints = list(causes.values())
    if any(_needs_backup_of_project_path(exposure.service) for exposure in exposures):
        hints.append(_TRACKED_FILE_HINT)
    problem = swarm_problem("unprotected-data", what, "; ".join(reasons), "; ".join(hints))
    is_old = any(now >= exposure.service.meta.created_at + GRACE_NS for exposure in exposures)
    yield problem if is_old else as_warning(problem)


def list_exposed(view: View) -> list[str]:
    """The names of the services with data that has no backup on another disk."""
    return sorted({exposure.service.spec.name for exposure in _list_exposures(view)})


def _needs_backup_of_project_path(service: Service) -> bool:
    mounts = service.spec.task_template.container_spec.mounts
    needed = (mount for mount in mounts if backuppolicy.needs_backup(service, mount))
    return any(backuppolicy.is_project_path(service, place_of(mount)) for mount in needed)


def _list_services(exposures: list[_Exposure]) -> str:
    names = sorted({exposure.service.spec.name for exposure in exposures})
    listed = ", ".join(names[:_NAMES_MAX])
    return f"{listed} and {len(names) - _NAMES_MAX} more" if len(names) > _NAMES_MAX else listed


def _list_exposures(view: View) -> Iterator[_Exposure]:
    services = [service for service in view.all(Service) if service.spec.task_template.container_spec.mounts]
    # One service's backups cover all that share the data.
    covered = {
        place_of(mount)
        for service in services
        if backuppolicy.has_backups(view, service)
        for mount in service.spec.task_template.container_spec.mounts
        if backuppolicy.covers(service, mount)
    }
    for service in services:
        mounts = service.spec.task_template.container_spec.mounts
        needed = [mount for mount in mounts if backuppolicy.needs_backup(service, mount)]
        if any(place_of(mount) not in covered for mount in needed):
            yield _Exposure(service, _NO_REPOSITORY if view.site_backup() is None else _UNSUPPORTED)
        for number, slot in defaultbackups.find_slots_with_data(service).items():
            if not needed or slot.backup is None:
                continue
            if slot.backup.shares_disk:
                yield _Exposure(service, _SAME_DISK)
            if defaultbackups.describe_lacking(service, number):
                yield _Exposure(service, _UNSUPPORTED)
