"""Tells the default backups which directories are a project's, and names new data that no backup can have. Pure."""

from msgspec.structs import replace

from api.rules.labels import backuplabels
from api.types.labels import BACKUP, DISPOSABLE
from api.types.objects import Service
from api.types.volumepeers import FILE
from manager.data.places import Place, places_of
from manager.data.plan.state import Plan, Planned
from manager.labels import backuppolicy, disposable


def list_project_paths(plan: Plan, service: Planned) -> list[str]:
    """As `DataRecord.project_paths`. Earlier ones stay with their mounts, because a rollback reads no file."""
    # After a rename that is rolled back, only the other service's record has them.
    known = {path for record in (service.record, *plan.records.values()) for path in record.project_paths}
    places = {mount.place for mount in (*service.mounts, *service.record.mounts)}
    return sorted(places & {*known, *service.given.paths_for_backups} - {*(service.given.home_paths or ())})


def check(plan: Plan) -> None:
    """Only the deployment that adds the data, or ends its default backup, warns. Afterwards, `shoal status`
    and `shoal site` list it."""
    if plan.request.is_rollback:
        return
    # One service's backups cover all that share the data.
    services = [Service(id="", spec=spec) for spec in plan.request.unselected]
    files = {row.name for row in plan.survey.copies if row.driver == FILE}
    for planned in plan.services:
        directories = sorted(planned.given.paths_for_backups - files)
        services.append(Service(id="", spec=planned.spec, data=replace(planned.record, project_paths=directories)))
    by_label = {name for service in services if BACKUP in service.spec.labels for name in _covered_places(service)}
    covered = {name for service in services for name in _covered_places(service)}
    present = {place.name for service in plan.others for place in places_of(service.spec)}
    # A new label takes the place of the default, and has only the directories that it lists.
    for planned in plan.services:
        before = plan.view.service_named(planned.name)
        if before is not None and BACKUP in planned.spec.labels and backuppolicy.has_default(before):
            present -= _covered_places(before) - covered
    new = [(service, place) for service in plan.services for place in service.places if _needs_backup(service, place)]
    new = [(service, place) for service, place in new if place.name not in present]
    sentences = []
    if plan.view.site_backup() is None and any(place.name in covered - by_label for _, place in new):
        sentences.append("the stack's data has no backup until shoal site set gives the site a repository")
    if uncovered := [f"{place.target} of {service.name}" for service, place in new if place.name not in covered]:
        sentences.append(
            f"no backup covers {', '.join(uncovered)}. Use a named volume of a replicated service, or list a "
            f"directory in the label {backuplabels.BINDS}. If you can lose the data, list it in the label {DISPOSABLE}"
        )
    if sentences:
        plan.result.warnings.append("; ".join(sentences))


def _covered_places(service: Service) -> set[str]:
    return {place.name for place in places_of(service.spec) if backuppolicy.covers(service, place.mount)}


def _needs_backup(service: Planned, place: Place) -> bool:
    """A volume on other storage, such as NFS, is backed up there."""
    return (
        place.is_local and not place.mount.read_only and not disposable.covers_path(service.spec.labels, place.target)
    )
