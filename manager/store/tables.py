"""The store's kinds of objects, and their indexes. A table for each kind; objects are frozen."""

from collections.abc import Callable
from typing import Any, Final

import msgspec

from api.rules.labels.httplabels import HOST
from api.types.access import ApiClient, ClientAuthority
from api.types.alerts import AlertReceiver, AlertSettings
from api.types.httpproxy import HttpAccessControl, HttpCertificate, HttpConfig
from api.types.objects import Attachment, Cluster, Node, Service, SwarmNetwork, Task, WireGuardConfig
from api.types.secret import Config, Secret
from api.types.site import SiteBackup, SiteRestore
from api.types.stacks import StackLock, StackRevision
from api.types.values import StackValues
from api.types.volumelocations import DataLocation
from api.types.volumesets import VolumeSet
from base import decoding

type StoreObject = (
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
    | StackValues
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
    """From `api.types.levels`, if the last release lacks this table."""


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
SECRETS: Final = Table("secrets", Secret, {"name": _lower_name}, _lower_name)
CONFIGS: Final = Table("configs", Config, {"name": _lower_name}, _lower_name)
ATTACHMENTS: Final = Table("guests", Attachment, {"node": lambda attachment: attachment.node_id})
HTTP_CONFIG: Final = Table("http_config", HttpConfig)
HTTP_CERTIFICATES: Final = Table("http_certificates", HttpCertificate)
HTTP_ACCESS_CONTROL: Final = Table("http_access_control", HttpAccessControl)
VOLUME_SETS: Final = Table("volumesets", VolumeSet)
DATA_LOCATIONS: Final = Table("data_locations", DataLocation)
STACK_LOCKS: Final = Table("stack_locks", StackLock)
STACK_REVISIONS: Final = Table("stack_revisions", StackRevision)
STACK_VALUES: Final = Table("stack_values", StackValues)
ALERT_RECEIVERS: Final = Table("alert_receivers", AlertReceiver)
ALERT_SETTINGS: Final = Table("alert_settings", AlertSettings)
WIREGUARD: Final = Table("wireguard", WireGuardConfig)
API_CLIENTS: Final = Table("api_clients", ApiClient)
CLIENT_AUTHORITY: Final = Table("client_authority", ClientAuthority)
SITE_BACKUP: Final = Table("site_backup", SiteBackup)
SITE_RESTORE: Final = Table("site_restore", SiteRestore)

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
        STACK_VALUES,
    )
}
TABLE_OF: Final[dict[type[Any], Table]] = {table.kind: table for table in TABLES.values()}

encode: Final = msgspec.msgpack.Encoder().encode
DECODERS: Final = {table.name: decoding.msgpack_decoder(table.kind) for table in TABLES.values()}
