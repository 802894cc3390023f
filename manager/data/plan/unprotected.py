"""Records what only the client knows about a project's paths, and names new data that no backup can have. Pure."""

from msgspec.structs import replace

from api.types.datarecords import DataRecord
from api.types.labels import BACKUP, DISPOSABLE
from api.types.objects import Service
from manager.data.places import places_of
from manager.data.plan.state import Plan, Planned
from manager.labels import backuppolicy


def with_project_paths(plan: Plan, service: Planned, record: DataRecord) -> DataRecord:
    """Earlier paths stay with their mounts, because a rollback reads no file."""
    # After a rename that is rolled back, only the other service's record has them.
    records, given = (service.record, *plan.records.values()), service.given
    places = {mount.place for mount in (*service.mounts, *service.record.mounts)}
    known = {path for earlier in records for path in earlier.project_paths}
    ignored = {path for earlier in records for path in earlier.ignored_paths}
    if not plan.request.is_rollback:  # git may have stopped tracking a file
        ignored -= {*given.project_paths}
    ignored |= {*given.project_paths} - given.paths_for_backups
    ignored |= {*given.project_paths} & {*given.tracked_files}
    return replace(
        record,
        project_paths=sorted(places & {*known, *given.paths_for_backups} - {*(given.home_paths or ())}),
        ignored_paths=sorted(places & ignored),
    )


def check(plan: Plan) -> None:
    """Only the deployment that adds the data warns. Afterwards it is the problem `unprotected-data`."""
    cluster = plan.view.cluster()
    if plan.request.is_rollback or (cluster is not None and cluster.declines_backups):
        return
    planned = [Service(id="", spec=service.spec, data=service.record) for service in plan.services]
    # One service's backups cover all that share the data.
    services = [*planned, *(Service(id="", spec=spec) for spec in plan.request.unselected)]
    by_label = {name for service in services if BACKUP in service.spec.labels for name in _covered_places(service)}
    covered = {name for service in services for name in _covered_places(service)}
    present = {place.name for service in plan.others for place in places_of(service.spec)}
    new = [
        (service.spec.name, place)
        for service in planned
        for place in places_of(service.spec)
        if place.name not in present and backuppolicy.needs_backup(service, place.mount)
    ]
    sentences = []
    if plan.view.site_backup() is None and any(place.name in covered - by_label for _, place in new):
        sentences.append("the stack's data has no backup until shoal site set gives the site a repository")
    if uncovered := [f"{place.target} of {name}" for name, place in new if place.name not in covered]:
        sentences.append(
            f"no backup covers {', '.join(uncovered)}. Use a named volume of a replicated service. If you can lose "
            f"the data, list it in the label {DISPOSABLE}"
        )
    if sentences:
        plan.result.warnings.append("; ".join(sentences))


def _covered_places(service: Service) -> set[str]:
    return {place.name for place in places_of(service.spec) if backuppolicy.covers(service, place.mount)}
