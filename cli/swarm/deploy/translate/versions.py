"""Asks the manager for what the names of secrets and configs are made from."""

from functools import partial

from api.client.client import Client
from api.rules.labels.references import unkeyed_names
from api.types.access import VersionKey
from api.types.swarm_views import SpecView
from api.types.system import SystemInfo
from cli.swarm.common.retry import call_with_retries
from cli.swarm.deploy.model import SOURCE, Versioning


def versioning_of(client: Client, info: SystemInfo, stack: str) -> Versioning:
    assert info.swarm.cluster is not None
    read_key = partial(client.post, "/swarm/version-key", VersionKey, stack=stack)
    lists = {
        kind: partial(client.get, f"/{kind}s", list[SpecView], filters={"label": [SOURCE]})
        for kind in ("secret", "config")
    }
    with client.read_ahead([read_key, *lists.values()]):
        response = call_with_retries(read_key)
        unkeyed = {(kind, name) for kind, read in lists.items() for name in unkeyed_names(call_with_retries(read))}
    return Versioning(
        key=response.key, names=response.names, unkeyed=frozenset(unkeyed), salt=info.swarm.cluster.id.encode()
    )
