"""Services of any mode with any combination of labels that the control API accepts. A new label gets its line here."""

from hypothesis import strategies as st
from msgspec.structs import replace

from api.types.swarm import (
    ContainerSpec,
    Driver,
    GlobalJob,
    GlobalService,
    Mount,
    Placement,
    ReplicatedJob,
    ReplicatedService,
    RestartPolicy,
    ServiceMode,
    ServiceSpec,
    TaskSpec,
    UpdateConfig,
    VolumeOptions,
)

STACK = {"com.docker.stack.namespace": "app"}
LOCAL = Mount(type="volume", source="data", target="/data")
NFS = replace(LOCAL, volume_options=VolumeOptions(driver_config=Driver(options={"type": "nfs", "o": "addr=nas"})))
POOL, TYPO = "node.labels.pool==a", "node.labels.pool==typo"
EACH_MINUTE = "* * * * *"

LABELS = {
    "shoal.canary": ["1", "2"],
    "shoal.volumes": ["stay", "prefer"],
    "shoal.min-available": ["1", "2"],
    "shoal.rebalance": ["6"],
    "shoal.scale": ["2-4 cpu=50%"],
    "shoal.after": ["app_a", "typo"],
    "shoal.schedule.overlap": ["skip", "queue", "replace"],
    "shoal.schedule.missed": ["run", "skip"],
    "swarm.cronjob.replicas": ["1", "3"],
    "swarm.cronjob.skip-running": ["true"],
    "unrelated": ["x", "y"],
}
"""Labels that can be added, changed and removed at any time, with their values."""


def is_allowed(spec: ServiceSpec, label: str) -> bool:
    """Whether the control API accepts the label on this service, and it means something there."""
    serves = not spec.task_template.container_spec.args
    if label.startswith(("shoal.schedule.", "swarm.cronjob.")):
        return ("shoal.schedule" if label.startswith("shoal") else "swarm.cronjob.enable") in spec.labels
    if label == "shoal.scale":
        return serves and spec.mode.replicated is not None
    if label == "shoal.after":
        return spec.name != "app_a"
    return serves or label != "shoal.min-available"


def with_image(spec: ServiceSpec, image: str) -> ServiceSpec:
    container = replace(spec.task_template.container_spec, image=image)
    return replace(spec, task_template=replace(spec.task_template, container_spec=container))


def with_constraint(spec: ServiceSpec, constraint: str) -> ServiceSpec:
    placement = Placement(constraints=[constraint] if constraint else [])
    return replace(spec, task_template=replace(spec.task_template, placement=placement))


def with_replicas(spec: ServiceSpec, count: int | None) -> ServiceSpec:
    return replace(spec, mode=ServiceMode(replicated=ReplicatedService(replicas=count)))


def with_label(spec: ServiceSpec, label: str, value: str | None) -> ServiceSpec:
    labels = {name: text for name, text in spec.labels.items() if name != label}
    return replace(spec, labels=labels if value is None else labels | {label: value})


def _replicated(count: int) -> ServiceMode:
    return ServiceMode(replicated=ReplicatedService(replicas=count))


_JOB = ServiceMode(replicated_job=ReplicatedJob(max_concurrent=2, total_completions=3))
_GLOBAL, _GLOBAL_JOB = ServiceMode(global_=GlobalService()), ServiceMode(global_job=GlobalJob())
_SCHEDULE = {"shoal.schedule": EACH_MINUTE}
_CRONJOB = {"swarm.cronjob.enable": "true", "swarm.cronjob.schedule": EACH_MINUTE}
_SERVING = [_replicated(3), _replicated(1), _replicated(4), _GLOBAL]
_ENDING = [
    (_replicated(0), _SCHEDULE),
    (_replicated(2), _SCHEDULE),
    (_JOB, _SCHEDULE),
    (_GLOBAL_JOB, _SCHEDULE),
    (_replicated(0), _CRONJOB),
    (_GLOBAL, _CRONJOB),
    (_JOB, {}),
]


@st.composite
def services(draw: st.DrawFn, name: str) -> ServiceSpec:
    """As a stack file has it."""
    container = ContainerSpec(image="good:0", mounts=draw(st.sampled_from([[LOCAL], [], [NFS]])))
    if draw(st.integers(0, 4)) < 3:
        config = UpdateConfig(
            parallelism=draw(st.integers(0, 2)),
            order=draw(st.sampled_from(["stop-first", "start-first"])),
            failure_action=draw(st.sampled_from(["pause", "rollback"])),
        )
        mode, labels, policy = draw(st.sampled_from(_SERVING)), {}, None
    else:
        config, (mode, labels) = None, draw(st.sampled_from(_ENDING))
        container = replace(container, args=["sleep", draw(st.sampled_from(["2", "25", "80"]))])
        policy = RestartPolicy(condition=draw(st.sampled_from(["none", "on-failure"])))
    template = TaskSpec(container_spec=container, restart_policy=policy)
    spec = ServiceSpec(name=name, labels=STACK | labels, mode=mode, task_template=template, update_config=config)
    spec = with_constraint(spec, draw(st.sampled_from(["", "", POOL, POOL, POOL, TYPO])))
    for label, values in LABELS.items():
        rare = label in ("shoal.after", "shoal.scale")
        if is_allowed(spec, label):
            spec = with_label(spec, label, draw(st.sampled_from([None] * (5 if rare else 1) + values)))
    if draw(st.booleans()):
        spec = with_label(spec, "shoal.promote", "first")
    return with_replicas(spec, None) if "shoal.scale" in spec.labels else spec
