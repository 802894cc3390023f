"""Reads in one round trip what the translation of a Compose file needs from the swarm."""

from functools import partial
from typing import NamedTuple

from api.client.client import Client
from api.types.stacks import StackHistory
from api.types.system import SystemInfo
from cli.swarm.common.retry import call_with_retries
from cli.swarm.deploy.lock import history_of
from cli.swarm.deploy.model import Versioning
from cli.swarm.deploy.swarm import Deployed, services_of
from cli.swarm.deploy.translate.versions import versioning_of


class Snapshot(NamedTuple):
    history: StackHistory
    """With specs."""
    services: dict[str, Deployed]
    versioning: Versioning


def read_snapshot(client: Client, info: SystemInfo, stack: str) -> Snapshot:
    read_history, read_services = partial(history_of, client, stack), partial(services_of, client, stack)
    read_versioning = partial(versioning_of, client, info, stack)
    with client.read_ahead([read_history, read_services, read_versioning]):
        return Snapshot(read_history(), call_with_retries(read_services), read_versioning())
