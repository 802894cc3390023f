"""Swarm domain objects as the JSON of the API (v1.24 sections 3.7 to 3.10, and later additions). Pure.

Invariant: a spec read here and sent back unchanged is the same spec: beyond the stored fields, only defaults are shown.
"""

from base64 import b64encode
from collections.abc import Mapping, Sequence
from typing import Any

from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from api.rules.network.pools import PORT, address_pools
from api.rules.wording.hints import hint_for_task
from api.server.convert import specs
from api.server.convert.meta import common_fields, to_stored_form
from api.server.convert.overlay import attachment_view
from api.types.ca import Signer
from api.types.labelstate import ScalingStep
from api.types.objects import (
    MISPLACED,
    Cluster,
    Endpoint,
    JobStatus,
    NetworkAttachment,
    Node,
    Service,
    SwarmNetwork,
    Task,
    TaskCounts,
    TaskState,
    TaskStatus,
    UpdateStatus,
    Waiting,
)
from api.types.swarm import (
    RESTART_DELAY_NS,
    STOP_GRACE_NS,
    EndpointSpec,
    NodeSpec,
    ServiceSpec,
    SwarmSpec,
    TaskSpec,
)
from api.types.swarm_views import (
    ClusterView,
    ContainerStatusView,
    DescriptionView,
    EndpointView,
    EngineView,
    Iteration,
    JobStatusView,
    JoinTokensView,
    ManagerStatusView,
    NodeStatusView,
    NodeView,
    PinnedImageView,
    PlatformView,
    PluginView,
    PortStatusView,
    ResourcesView,
    RestartsView,
    ScalingView,
    ServiceStatusView,
    ServiceView,
    SpecBody,
    SwarmView,
    TaskStatusView,
    TaskView,
    TLSInfoView,
    UpdateStatusView,
    VirtualIPView,
    WaitingView,
)
from base.clock import rfc3339nano

Signers = Mapping[str, Signer]
"""By the digest of a root; under "" the present signer."""


def swarm_view(cluster: Cluster, signers: Signers) -> SwarmView:
    tokens = JoinTokensView(worker=cluster.join_tokens.worker, manager=cluster.join_tokens.manager)
    return SwarmView(**_cluster_fields(cluster, signers), join_tokens=tokens)


def cluster_info(cluster: Cluster, signers: Signers) -> ClusterView:
    """The cluster in `GET /info`, for everybody: without the join tokens."""
    return ClusterView(**_cluster_fields(cluster, signers))


def _cluster_fields(cluster: Cluster, signers: Signers) -> dict[str, Any]:
    pools = address_pools(cluster.wire)
    return {
        **common_fields(cluster.id, cluster.meta),
        "spec": swarm_spec_body(cluster.spec),
        "tls_info": tls_info(signers, ""),
        "root_rotation_in_progress": cluster.root_rotation is not None,
        "default_addr_pool": [str(pool) for pool, _ in pools.bases],
        "subnet_size": pools.bases[0][1],
        "data_path_port": cluster.wire.port or PORT,
    }


def tls_info(signers: Signers, digest: str) -> TLSInfoView | UnsetType:
    """Facts about the root with this digest; UNSET if the root is none of the swarm's."""
    signer = signers.get(digest)
    if signer is None:
        return UNSET
    return TLSInfoView(
        trust_root=signer.trusted_pem.decode(),
        cert_issuer_subject=b64encode(signer.subject).decode(),
        cert_issuer_public_key=b64encode(signer.public_key).decode(),
    )


def swarm_spec_body(spec: SwarmSpec) -> SpecBody:
    body = to_stored_form(spec)
    for part in ("Orchestration", "Raft", "Dispatcher", "CAConfig", "TaskDefaults"):
        body.setdefault(part, {})
    body.setdefault("Labels", {})
    body["EncryptionConfig"] = {"AutoLockManagers": spec.encryption_config.auto_lock_managers}
    return body


def node_view(node: Node, signers: Signers) -> NodeView:
    manager = node.manager_status
    return NodeView(
        **common_fields(node.id, node.meta),
        spec=node_spec_body(node.spec),
        description=_description_view(node, signers),
        status=NodeStatusView(
            state=node.status.state.value, message=node.status.message or UNSET, addr=node.status.addr or UNSET
        ),
        manager_status=UNSET
        if manager is None
        else ManagerStatusView(leader=manager.leader or UNSET, reachability=manager.reachability, addr=manager.addr),
    )


def node_spec_body(spec: NodeSpec) -> SpecBody:
    body = to_stored_form(spec)
    body.setdefault("Labels", {})
    return body


def _description_view(node: Node, signers: Signers) -> DescriptionView:
    known = node.description
    if known is None:
        return DescriptionView()
    return DescriptionView(
        hostname=known.hostname,
        platform=PlatformView(architecture=known.architecture, os=known.os),
        resources=ResourcesView(
            nano_cpus=known.nano_cpus,
            memory_bytes=known.memory_bytes,
            generic_resources=known.generic_resources or UNSET,
        ),
        engine=EngineView(
            engine_version=known.engine.engine_version,
            labels=known.engine.labels,
            plugins=[PluginView(type=kind, name=name) for kind, name in known.engine.plugins],
        ),
        tls_info=tls_info(signers, known.root_digest) if known.root_digest else UNSET,
    )


def service_view(
    service: Service,
    *,
    defaults: bool = False,
    counts: TaskCounts | None = None,
    waiting: Sequence[Waiting] = (),
    next_run: int | None = None,
    first: bool = False,
) -> ServiceView:
    """`defaults`: the spec shows the defaults in force for fields left out. `first`: in the shape of API 1.24."""

    def to_body(spec: ServiceSpec, *, defaults: bool = False) -> SpecBody:
        if not first:
            return specs.service_spec(spec, defaults=defaults)
        return _with_defaults(service_spec_body(spec)) if defaults else service_spec_body(spec)

    pin = service.spec.task_template.pinned_image
    return ServiceView(
        **common_fields(service.id, service.meta),
        spec=to_body(service.spec, defaults=defaults),
        previous_spec=UNSET if service.previous_spec is None else to_body(service.previous_spec),
        endpoint=_endpoint_view(service.endpoint, service.spec.endpoint_spec, first=first),
        update_status=UNSET if service.update_status is None else _update_status(service.update_status),
        service_status=UNSET if counts is None else ServiceStatusView(**counts._asdict()),
        job_status=UNSET if service.job is None else _job_status(service.job),
        waiting=[_waiting_view(waiting_task) for waiting_task in waiting] or UNSET,
        next_run=UNSET if next_run is None else rfc3339nano(next_run),
        last_scaling=UNSET if service.last_scaling is None else _scaling_view(service.last_scaling),
        pinned_image=UNSET if pin is None else PinnedImageView(id=pin.id, node_id=pin.node_id),
        stopped_at=rfc3339nano(service.stopped_at) if service.stopped_at else UNSET,
    )


def _scaling_view(step: ScalingStep) -> ScalingView:
    return ScalingView(at=rfc3339nano(step.at), before=step.before, after=step.after, reason=step.reason)


def _waiting_view(waiting_task: Waiting) -> WaitingView:
    return WaitingView(
        task_id=waiting_task.task_id,
        slot=waiting_task.slot or UNSET,
        node_id=waiting_task.node_id or UNSET,
        state=waiting_task.state.label,
        since=rfc3339nano(waiting_task.since),
        reason=waiting_task.reason,
        hint=waiting_task.hint or UNSET,
    )


def _job_status(job: JobStatus) -> JobStatusView:
    return JobStatusView(job_iteration=Iteration(index=job.iteration), last_execution=rfc3339nano(job.started_at))


def service_spec_body(spec: ServiceSpec) -> SpecBody:
    body = to_stored_form(spec)
    body.setdefault("Labels", {})
    body["TaskTemplate"] = task_spec_body(spec.task_template)
    body["EndpointSpec"] = specs.endpoint_spec(spec.endpoint_spec or EndpointSpec())
    if spec.update_config is not None:
        config = spec.update_config
        body["UpdateConfig"]["Parallelism"] = config.parallelism
        body["UpdateConfig"]["FailureAction"] = config.failure_action
    return body


def _with_defaults(body: SpecBody) -> SpecBody:
    container, policy = body["TaskTemplate"]["ContainerSpec"], body["TaskTemplate"]["RestartPolicy"]
    container.setdefault("StopGracePeriod", STOP_GRACE_NS)
    container.setdefault("DNSConfig", {})
    policy.setdefault("Delay", RESTART_DELAY_NS)
    if not body["Mode"].keys() & {"ReplicatedJob", "GlobalJob"}:
        for name in ("UpdateConfig", "RollbackConfig"):
            rules = {"Parallelism": 1, "FailureAction": "pause", "MaxFailureRatio": 0, "Order": "stop-first"}
            body[name] = rules | body.get(name, {})
    return body


def task_spec_body(spec: TaskSpec) -> SpecBody:
    body = to_stored_form(spec)
    body.pop("PinnedImage", None)
    container = body.setdefault("ContainerSpec", {})
    for shown, mount in zip(container.get("Mounts", []), spec.container_spec.mounts, strict=True):
        shown["Type"] = mount.type
    resources = body.setdefault("Resources", {})
    resources.setdefault("Limits", {})
    resources.setdefault("Reservations", {})
    policy = body.setdefault("RestartPolicy", {})
    policy.setdefault("Condition", "any")
    policy.setdefault("MaxAttempts", 0)
    body.setdefault("Placement", {})
    return body


def _endpoint_view(endpoint: Endpoint | None, spec: EndpointSpec | None, *, first: bool) -> EndpointView:
    if endpoint is None or not (first or endpoint.ports or endpoint.virtual_ips):
        return EndpointView(spec={})
    return EndpointView(
        spec=specs.endpoint_spec(spec or EndpointSpec()),
        ports=[specs.port_config(port) for port in endpoint.ports] or UNSET,
        virtual_ips=[VirtualIPView(network_id=vip.network_id, addr=vip.addr) for vip in endpoint.virtual_ips] or UNSET,
    )


def _update_status(status: UpdateStatus) -> UpdateStatusView:
    return UpdateStatusView(
        state=status.state,
        started_at=rfc3339nano(status.started_at),
        completed_at=rfc3339nano(status.completed_at) if status.completed_at else UNSET,
        message=status.message,
    )


def task_view(task: Task, networks: Mapping[str, SwarmNetwork] | None = None, *, first: bool = False) -> TaskView:
    """`networks`: the swarm's, by id; an attachment to a removed network is left out. `first`: in the shape of API
    1.24."""
    status = _to_docker_status(task.status)
    node_attachments = [NetworkAttachment(network_id=network.id) for network in task.node_networks]
    pairs = [
        (attachment, (networks or {}).get(attachment.network_id)) for attachment in (*task.networks, *node_attachments)
    ]
    attachments = [
        attachment_view(attachment, network, first=first) for attachment, network in pairs if network is not None
    ]
    return TaskView(
        **common_fields(task.id, task.meta),
        name=task.name,
        labels=task.labels,
        spec=task_spec_body(task.spec) if first else specs.task_spec(task.spec),
        service_id=task.service_id or UNSET,
        slot=task.shown_slot or UNSET,
        node_id=task.node_id or UNSET,
        status=TaskStatusView(
            timestamp=rfc3339nano(status.timestamp),
            state=status.state.label,
            message=status.message or UNSET,
            err=status.err or UNSET,
            container_status=_container_status(status, first=first),
            port_status=PortStatusView(ports=[specs.port_config(port) for port in status.ports] or UNSET),
            port_check=status.port_check or UNSET,
            listens=UNSET if status.listens is None or status.ran_at else status.listens,
            restarts=_restarts_view(status),
        ),
        desired_state=task.desired_label,
        networks_attachments=attachments or UNSET,
        job_iteration=UNSET if task.job_iteration is None else Iteration(index=task.job_iteration),
        generic_resources=task.generic_resources or UNSET,
        hint=hint_for_task(task) or UNSET,
    )


def _restarts_view(status: TaskStatus) -> RestartsView | UnsetType:
    if not status.restarts:
        return UNSET
    last = status.restarts[-1]
    return RestartsView(count=last.number, exit_code=last.exit_code, err=last.err)


def _to_docker_status(status: TaskStatus) -> TaskStatus:
    """dockerd calls a task rejected whose node no longer meets the constraints. In the store such a task is shut down,
    because a rejection would count as a failure of the service."""
    if status.state is TaskState.SHUTDOWN and status.err == MISPLACED:
        return replace(status, state=TaskState.REJECTED, message="task rejected by constraint enforcer")
    return status


def _container_status(status: TaskStatus, *, first: bool) -> ContainerStatusView | UnsetType:
    """API 1.24 leaves out zeros; later versions have all fields once there is a container, and none before."""
    if first:
        return ContainerStatusView(
            container_id=status.container_id or UNSET, pid=status.pid or UNSET, exit_code=status.exit_code or UNSET
        )
    if not status.container_id:
        return UNSET
    return ContainerStatusView(container_id=status.container_id, pid=status.pid, exit_code=status.exit_code)
