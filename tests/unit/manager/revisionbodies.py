"""The request with which a client begins a revision."""

from api.types.dataplan import DataRequest, DataService
from api.types.stacks import RevisionBody


def revision_body(**fields):
    services = [DataService(spec=spec) for spec in fields.get("services", ())]
    return RevisionBody(**{"data": DataRequest(services=services, rollback_to=fields.get("rollback_to", 0))} | fields)
