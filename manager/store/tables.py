"""The store's kinds of objects, and their indexes. A table for each kind; objects are frozen."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final, TypeAlias

import msgspec

from api.types.access import CLIENTS_LEVEL, ApiClient, ClientAuthority
from api.types.alerts import AlertReceiver, AlertSettings
from api.types.httpproxy import HttpAccessControl, HttpCertificate, HttpConfig
from api.types.objects import Attachment, Cluster, Node, Service, SwarmNetwork, Task, WireGuardConfig
from api.types.secret import Config, Secret
from api.types.site import SITE_LEVEL, SiteBackup, SiteRestore
from api.types.stacks import StackLock, StackRevision
from api.types.volumelocations import LOCATIONS_LEVEL, DataLocation
from api.types.volumesets import VolumeSet
from api.wire.httplabels import HOST

StoreObject: TypeAlias = (
    Cluster
    | Node
    | Service
    | Task
    | SwarmNetwork
    | Secret
    | Config
    | Attachment
    | HttpConfig
    | HttpCertificate
    | HttpAccessControl
    | VolumeSet
    | DataLocation
    | StackLock
    | StackRevision
    | AlertReceiver
    | AlertSettings
    | WireGuardConfig
    | ApiClient
    | ClientAuthority
    | SiteBackup
    | SiteRestore
)


class Table(msgspec.Struct, frozen=True):
    """A kind of object. `indexes` map an object to its key, or None to leave the object out."""

    name: str
    kind: type[Any]
    indexes: dict[str, Callable[[Any], str | None]] = msgspec.field(default_factory=dict)
    unique: Callable[[Any], str] | None = None
    """The unique name of each object in the table."""
    level: int = 0
    """The first level of managers with this table (api.types.levels). A table above level 0 is in a snapshot only if it
    holds anything."""


def slot_key(service_id: str, slot: int, node_id: str) -> str:
    """A replicated service's slot by its number, a global service's by its node."""
    return f"{service_id}.{slot or node_id}"


def _lower_name(item: Secret | Config) -> str:
    return item.spec.name.lower()


CLUSTERS: Final = Table("clusters", Cluster)
NODES: Final = Table("nodes", Node, {"role": lambda node: node.spec.role})
SERVICES: Final = Table(
    "services",
    Service,
    {
        "name": lambda service: service.spec.name.lower(),
        "label": lambda service: HOST if HOST in service.spec.labels else None,
    },
    lambda service: service.spec.name.lower(),
)
TASKS: Final = Table(
    "tasks",
    Task,
    {
        "service": lambda task: task.service_id or None,
        "node": lambda task: task.node_id or None,
        "slot": lambda task: slot_key(task.service_id, task.slot, task.node_id) if task.service_id else None,
        "desired": lambda task: task.desired_state.label,
        "state": lambda task: task.status.state.label,
    },
)
NETWORKS: Final = Table(
    "networks", SwarmNetwork, {"name": lambda network: network.spec.name}, lambda network: network.spec.name
)
SECRETS: Final = Table("secrets", Secret, {"name": _lower_name}, _lower_name, level=1)
CONFIGS: Final = Table("configs", Config, {"name": _lower_name}, _lower_name, level=1)
ATTACHMENTS: Final = Table("guests", Attachment, {"node": lambda attachment: attachment.node_id}, level=1)
HTTP_CONFIG: Final = Table("http_config", HttpConfig, level=3)
HTTP_CERTIFICATES: Final = Table("http_certificates", HttpCertificate, level=3)
HTTP_ACCESS_CONTROL: Final = Table("http_access_control", HttpAccessControl, level=4)
VOLUME_SETS: Final = Table("volumesets", VolumeSet, level=3)
DATA_LOCATIONS: Final = Table("data_locations", DataLocation, level=LOCATIONS_LEVEL)
STACK_LOCKS: Final = Table("stack_locks", StackLock, level=4)
STACK_REVISIONS: Final = Table("stack_revisions", StackRevision, level=4)
ALERT_RECEIVERS: Final = Table("alert_receivers", AlertReceiver, level=4)
ALERT_SETTINGS: Final = Table("alert_settings", AlertSettings, level=4)
WIREGUARD: Final = Table("wireguard", WireGuardConfig, level=4)
API_CLIENTS: Final = Table("api_clients", ApiClient, level=CLIENTS_LEVEL)
CLIENT_AUTHORITY: Final = Table("client_authority", ClientAuthority, level=CLIENTS_LEVEL)
SITE_BACKUP: Final = Table("site_backup", SiteBackup, level=SITE_LEVEL)
SITE_RESTORE: Final = Table("site_restore", SiteRestore, level=SITE_LEVEL)

TABLES: Final = {
    table.name: table
    for table in (
        CLUSTERS,
        NODES,
        SERVICES,
        TASKS,
        NETWORKS,
        SECRETS,
        CONFIGS,
        ATTACHMENTS,
        HTTP_CONFIG,
        HTTP_CERTIFICATES,
        HTTP_ACCESS_CONTROL,
        VOLUME_SETS,
        STACK_LOCKS,
        STACK_REVISIONS,
        ALERT_RECEIVERS,
        ALERT_SETTINGS,
        WIREGUARD,
        DATA_LOCATIONS,
        API_CLIENTS,
        CLIENT_AUTHORITY,
        SITE_BACKUP,
        SITE_RESTORE,
    )
}
TABLE_OF: Final[dict[type[Any], Table]] = {table.kind: table for table in TABLES.values()}

encode: Final = msgspec.msgpack.Encoder().encode
DECODERS: Final = {table.name: msgspec.msgpack.Decoder(table.kind) for table in TABLES.values()}
