"""The differences between two revisions of a stack, for `shoal history` and the web UI. Pure."""

from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from api.rules.specs.specdiff import describe_file_differences, with_same_run
from api.types.base import Api
from api.types.stacks import RevisionView
from api.types.swarm import ServiceSpec


class Change(Api, kw_only=True):
    service: str
    verb: str
    differences: list[str] = []


def good_before(revisions: Sequence[RevisionView], number: int) -> list[RevisionView]:
    """A revision is compared with the last of these: a failed deployment may have changed only some services."""
    return [revision for revision in revisions if revision.number < number and revision.result.is_good]


def list_changes(before: Sequence[ServiceSpec], after: Sequence[ServiceSpec], *, show_values: bool) -> Iterator[Change]:
    old, new = ({spec.name: _with_job_defaults(spec) for spec in specs} for specs in (before, after))
    for name in sorted(old.keys() | new.keys()):
        if name not in old or name not in new:
            yield Change(service=name, verb="create" if name in new else "remove")
            continue
        lines = describe_file_differences(with_same_run(old[name], new[name]), new[name], show_values=show_values)
        if differences := [line.strip() for line in lines]:
            yield Change(service=name, verb="update", differences=differences)


def _with_job_defaults(spec: ServiceSpec) -> ServiceSpec:
    """A failed revision has the specs as they were sent, and a good one has them as the managers have stored them."""
    job = spec.mode.replicated_job
    return spec if job is None else replace(spec, mode=replace(spec.mode, replicated_job=job.with_defaults()))
