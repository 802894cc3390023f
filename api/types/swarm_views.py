"""Answers of the swarm endpoints (v1.24 sections 3.7 to 3.10). Specs go out as the user's JSON with defaults shown."""

from __future__ import annotations

from typing import Annotated, Any

import msgspec
from msgspec import UNSET, UnsetType

from api.types.base import Api
from api.types.genericresource import GenericResource
from api.types.since import TERSE, since

SpecBody = dict[str, Any]


class Version(Api, kw_only=True):
    index: int = 0


class ObjectView(Api, kw_only=True):
    """The first fields of every swarm object."""

    id: str
    version: Version
    created_at: str
    updated_at: str


class SpecView(ObjectView, kw_only=True):
    """Any object with a spec, such as a secret or config."""

    spec: SpecBody


class PlatformView(Api, kw_only=True):
    architecture: str = ""
    os: str = ""


class ResourcesView(Api, kw_only=True):
    nano_cpus: int = msgspec.field(name="NanoCPUs", default=0)
    memory_bytes: int = 0
    generic_resources: Annotated[list[GenericResource] | UnsetType, since("1.32")] = UNSET


class PluginView(Api, kw_only=True):
    type: str
    name: str


class EngineView(Api, kw_only=True):
    engine_version: str = ""
    labels: Annotated[dict[str, str], TERSE] = {}
    plugins: list[PluginView] = []


class DescriptionView(Api, kw_only=True):
    hostname: str = ""
    platform: PlatformView = msgspec.field(default_factory=PlatformView)
    resources: ResourcesView = msgspec.field(default_factory=ResourcesView)
    engine: EngineView = msgspec.field(default_factory=EngineView)
    tls_info: Annotated[TLSInfoView | UnsetType, since("1.30")] = msgspec.field(name="TLSInfo", default=UNSET)


class TLSInfoView(Api, kw_only=True):
    """The signer of certificates, and the trusted root."""

    trust_root: str = ""
    """PEM."""
    cert_issuer_subject: str = ""
    """Base64 of the field in the certificate (DER), like the key."""
    cert_issuer_public_key: str = ""


class NodeStatusView(Api, kw_only=True):
    state: str = ""
    message: str | UnsetType = UNSET
    addr: str | UnsetType = UNSET


class ManagerStatusView(Api, kw_only=True):
    leader: bool | UnsetType = UNSET
    reachability: str = ""
    addr: str = ""


class NodeView(ObjectView, kw_only=True):
    spec: SpecBody
    description: DescriptionView
    status: NodeStatusView
    manager_status: ManagerStatusView | UnsetType = UNSET

    @property
    def shown_name(self) -> str:
        """As `Node.shown_name`: the host name, or the ID of a node that has reported none."""
        return self.description.hostname or self.id


class JoinTokensView(Api, kw_only=True):
    worker: str = ""
    manager: str = ""


class ClusterView(ObjectView, kw_only=True):
    spec: SpecBody
    tls_info: Annotated[TLSInfoView | UnsetType, since("1.30")] = msgspec.field(name="TLSInfo")
    root_rotation_in_progress: Annotated[bool, since("1.30")]
    default_addr_pool: Annotated[list[str] | None, since("1.39")]
    """The user's own pools."""
    subnet_size: Annotated[int, since("1.39")]
    data_path_port: Annotated[int, since("1.40")]


class SwarmView(ClusterView, kw_only=True):
    join_tokens: JoinTokensView


class VirtualIPView(Api, kw_only=True):
    network_id: str = ""
    addr: str = ""


class EndpointView(Api, kw_only=True):
    spec: SpecBody
    ports: list[SpecBody] | UnsetType = UNSET
    virtual_ips: list[VirtualIPView] | UnsetType = msgspec.field(name="VirtualIPs", default=UNSET)


class UpdateStatusView(Api, kw_only=True):
    state: str = ""
    started_at: str = ""
    completed_at: str | UnsetType = UNSET
    message: str = ""


class ServiceStatusView(Api, kw_only=True):
    """Of a service's tasks."""

    running_tasks: int = 0
    desired_tasks: int = 0
    completed_tasks: int = 0
    """Of a job."""


class Iteration(Api, kw_only=True, omit_defaults=True):
    """Of a job; empty for the first."""

    index: int = 0


class JobStatusView(Api, kw_only=True):
    job_iteration: Iteration
    last_execution: str


class WaitingView(Api, kw_only=True):
    """A task that shall run and doesn't: since when, why, and a hint."""

    task_id: str
    slot: int | UnsetType = UNSET
    node_id: str | UnsetType = UNSET
    state: str
    since: str
    reason: str
    hint: str | UnsetType = msgspec.field(name="Cure", default=UNSET)


class ScalingView(Api, kw_only=True):
    """The autoscaler's last change of the replica count."""

    at: str
    before: int
    after: int
    reason: str


class PinnedImageView(Api, kw_only=True):
    id: str
    node_id: str
    """The manager on which the image was built or loaded."""


class ServiceView(ObjectView, kw_only=True):
    spec: SpecBody
    previous_spec: SpecBody | UnsetType = UNSET
    endpoint: EndpointView
    update_status: UpdateStatusView | UnsetType = UNSET
    service_status: Annotated[ServiceStatusView | UnsetType, since("1.41")] = UNSET
    """In lists, on request."""
    job_status: Annotated[JobStatusView | UnsetType, since("1.41")] = UNSET
    waiting: Annotated[list[WaitingView] | UnsetType, since("1.25")] = UNSET
    """In the inspection of a single service; dockerd has no such field."""
    next_run: Annotated[str | UnsetType, since("1.25")] = UNSET
    """Likewise: the time of the next scheduled run."""
    last_scaling: Annotated[ScalingView | UnsetType, since("1.25")] = UNSET
    """For autoscaled services."""
    pinned_image: Annotated[PinnedImageView | UnsetType, since("1.25")] = UNSET
    """For services whose image is in no registry."""
    stopped_at: str | UnsetType = UNSET
    """For a service that `shoal stop` has stopped."""


class ContainerStatusView(Api, kw_only=True):
    container_id: str | UnsetType = UNSET
    pid: int | UnsetType = UNSET
    exit_code: int | UnsetType = UNSET


class PortStatusView(Api, kw_only=True):
    ports: list[SpecBody] | UnsetType = UNSET


class RestartsView(Api, kw_only=True):
    """How often a node has restarted a task's container in place, and the last end."""

    count: int
    exit_code: int = 0
    err: str = ""


class TaskStatusView(Api, kw_only=True):
    timestamp: str
    state: str
    message: str | UnsetType = UNSET
    err: str | UnsetType = UNSET
    container_status: ContainerStatusView | UnsetType = UNSET
    port_status: Annotated[PortStatusView, since("1.25")] = msgspec.field(default_factory=PortStatusView)
    port_check: Annotated[str | UnsetType, since("1.25")] = UNSET
    """A `PortCheck`; dockerd has no such field."""
    listens: Annotated[bool | UnsetType, since("1.25")] = UNSET
    """Of a task that has not run yet: whether its program has opened a port. dockerd has no such field."""
    restarts: Annotated[RestartsView | UnsetType, since("1.25")] = UNSET
    """dockerd has no such field."""


class NetworkView(ObjectView, kw_only=True):
    spec: SpecBody
    driver_state: SpecBody
    ipam_options: SpecBody = msgspec.field(name="IPAMOptions")


class AttachmentView(Api, kw_only=True):
    network: NetworkView
    addresses: list[str]


class TaskView(ObjectView, kw_only=True):
    name: str
    labels: dict[str, str]
    spec: SpecBody
    service_id: str | UnsetType = UNSET
    slot: int | UnsetType = UNSET
    node_id: str | UnsetType = UNSET
    status: TaskStatusView
    desired_state: str
    networks_attachments: list[AttachmentView] | UnsetType = UNSET
    job_iteration: Annotated[Iteration | UnsetType, since("1.41")] = UNSET
    generic_resources: Annotated[list[GenericResource] | UnsetType, since("1.32")] = UNSET
    volumes: Annotated[None, since("1.42")] = None
    """Cluster volumes: always none."""
    hint: Annotated[str | UnsetType, since("1.25")] = msgspec.field(name="Cure", default=UNSET)
    """A known hint for the error in the status; dockerd has no such field."""


class ServiceCreated(Api, kw_only=True):
    id: str
    warnings: Annotated[list[str] | None, since("1.25")] = None


class ServiceUpdated(Api, kw_only=True):
    warnings: list[str] | None = None
