"""The warnings that `shoal status` prints beside the managers' problems, by the same rules and in the same words."""

from api.client.aio import AsyncClient
from api.rules.wording.commits import describe_mixtures
from api.rules.wording.protection import find_warnings
from api.types.base import Api
from api.types.servicestatus import ServiceReport
from api.types.site import SiteReport


class StatusWarning(Api, kw_only=True):
    about: str
    """`backup` or `commits`."""
    what: str
    cure: str = ""
    services: list[str] = []
    """The names of those that it concerns."""


class StatusWarnings(Api, kw_only=True):
    warnings: list[StatusWarning] = []
    failed_data: list[str] = []
    exposed: list[str] = []
    """Both as in `SiteReport`. For each, the managers have one problem, which belongs to no service."""


async def fetch_warnings(api: AsyncClient) -> StatusWarnings:
    """Raises the daemon's error."""
    site = await api.call("GET", "swarm/site", SiteReport)
    reports = await api.call("GET", "swarm/status", list[ServiceReport])
    warnings = [
        StatusWarning(about="backup", what=what, cure=hint, services=list(services))
        for what, hint, services in find_warnings(site)
    ]
    for stack, text in describe_mixtures(reports).items():
        names = [report.name for report in reports if report.stack == stack]
        warnings.append(StatusWarning(about="commits", what=text, services=names))
    return StatusWarnings(warnings=warnings, failed_data=site.failed_data, exposed=site.exposed)
