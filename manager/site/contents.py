"""What a restore takes from a swarm's state: which services, with which specs and builds. Pure."""

import hashlib
from collections.abc import Sequence

from msgspec.structs import replace

from api.types.alerts import AlertReceiver, AlertSettings
from api.types.httpproxy import HttpCertificate, HttpConfig
from api.types.labels import BACKUP, STACK_LABEL
from api.types.labelstate import SlotStatus
from api.types.objects import Meta, Node, Service, SwarmNetwork, Task, TaskState
from api.types.stacks import ONE_OFF_LABEL, StackRevision
from api.types.swarm import ServiceMode, ServiceSpec
from api.types.values import StackValues
from api.types.volumelocations import DataLocation
from api.types.volumesets import VolumeSet
from manager.autoscaler import decide as autoscaling
from manager.cron import runs
from manager.cron import schedule as cron
from manager.data import origins
from manager.labels import dependson
from manager.spec import updatestatus
from manager.spec.specequal import specs_equal
from manager.store.tables import encode
from manager.store.view import View
from manager.updates import canary


def lasting_services(view: View) -> list[Service]:
    """All but the temporary ones of `shoal run`."""
    return [service for service in view.all(Service) if ONE_OFF_LABEL not in service.spec.labels]


def restored_services(view: View) -> list[Service]:
    """A job that has ended would run again in a new swarm. It comes back only if a service waits for it, and never
    after a failure: it may have done half of its work."""
    services = lasting_services(view)
    awaited = {dependency.id for service in services for dependency in dependencies_of(view, service)}
    services = [service for service in services if not has_failed(view, service)]
    return [service for service in services if service.id in awaited or not has_finished(view, service)]


def dependencies_of(view: View, service: Service) -> list[Service]:
    """Those that its label `shoal.after` names."""
    stack = service.spec.labels.get(STACK_LABEL, "")
    names = [dependency.name for dependency in dependson.parse_dependencies(service.spec.labels)]
    dependencies = [view.service_named(f"{stack}_{name}") or view.service_named(name) for name in names]
    return [dependency for dependency in dependencies if dependency is not None]


def has_finished(view: View, service: Service) -> bool:
    return TaskState.COMPLETE in slot_outcomes_if_finished(view, service)


def has_failed(view: View, service: Service) -> bool:
    """Whether this is a job that has failed for good. A service that has used up its restarts, or that has a
    named volume or backups, is a server that has crashed, and its restore is wanted."""
    spec, policy = service.spec, service.spec.task_template.restart_policy
    mounts = spec.task_template.container_spec.mounts
    has_data = BACKUP in spec.labels or any(mount.type == "volume" and mount.source for mount in mounts)
    runs_once = policy is not None and policy.condition == "none" and not has_data
    return (spec.mode.is_job or runs_once) and TaskState.FAILED in slot_outcomes_if_finished(view, service)


def slot_outcomes_if_finished(view: View, service: Service) -> set[TaskState]:
    """The state of each slot's last task, once no further task will start; otherwise empty."""
    tasks = sorted(view.tasks_of_service(service.id), key=lambda task: task.meta.created_at)
    may_end = cron.runs_end(service.spec) or (bool(tasks) and tasks[-1].has_completed)
    if not may_end or cron.is_labelled(service.spec.labels):
        return set()
    if any(task.desired_state <= TaskState.RUNNING and not task.status.state.terminal for task in tasks):
        return set()
    if service.stopped_at and not _has_ended_before_stop(service, tasks):
        return set()
    ended = [task for task in tasks if task.status.state in (TaskState.COMPLETE, TaskState.FAILED)]
    last = {task.node_id if service.spec.mode.on_each_node else task.slot: task for task in ended}
    # A job's earlier run may have had other slots or nodes.
    return {task.status.state for task in last.values() if task.job_iteration == ended[-1].job_iteration}


def _has_ended_before_stop(service: Service, tasks: Sequence[Task]) -> bool:
    """Otherwise the start runs the tasks that the stop has ended, or the spec that has been deployed since."""
    newest = {task.slot or task.node_id: task for task in tasks}.values()
    return all(not task.was_stopped and canary.has_template(task, service) for task in newest)


def proven_spec(view: View, service: Service) -> ServiceSpec:
    """A restore has no old tasks to fall back on, so it does not complete a canary or an update that may be faulty."""
    if canary.promoted_spec(service) is not None:
        return canary.rollback_target(service) or service.spec
    status, previous = service.update_status, service.previous_spec
    if status is None or previous is None or status.state not in (updatestatus.UPDATING, updatestatus.PAUSED):
        return service.spec
    running = [task for task in view.tasks_of_service(service.id) if task.status.state is TaskState.RUNNING]
    # A running task of the previous template shows that it works. Without one, it is no safer than the new one.
    if any(specs_equal(task.spec, previous.task_template) for task in running):
        return previous
    return service.spec


def kept_slots(service: Service) -> dict[int, SlotStatus]:
    """The slots whose data a restore brings back. At scale 0, those that the service had."""
    started = {number: slot for number, slot in service.slots.items() if slot.home}
    present = {number: slot for number, slot in started.items() if not slot.removed_at}
    return present or started


def needed_builds(view: View, service: Service) -> list[str]:
    """The IDs of the images without which the restored service cannot start."""
    pin = proven_spec(view, service).task_template.pinned_image
    return pin.images if pin is not None else []


def list_build_ids(view: View) -> list[str]:
    """The IDs of the images in a backup: those in use, and those of the previous specs for a rollback."""
    image_ids: set[str] = set()
    for service in lasting_services(view):
        for spec in (*canary.specs_in_use(service), service.previous_spec):
            if spec is not None and spec.task_template.pinned_image is not None:
                image_ids.update(spec.task_template.pinned_image.images)
    return sorted(image_ids)


def build_names(view: View) -> dict[str, str]:
    """By name, the newest build that a service runs. A name for several platforms needs an index, which is lost."""
    pins = [proven_spec(view, service).task_template.pinned_image for service in lasting_services(view)]
    named = [pin for pin in pins if pin is not None and pin.name and not pin.platforms]
    return {pin.name: pin.id for pin in sorted(named, key=lambda pin: pin.named_at)}


def compute_digest(view: View) -> str:
    """Changes when a restore would give another site. The daily backup is enough for everything else."""
    parts = (
        [(service.id, service.registry_auth, _stable_spec(view, service)) for service in lasting_services(view)],
        [[(number, slot.home) for number, slot in kept_slots(service).items()] for service in _with_data(view)],
        [service.id for service in restored_services(view)],
        [dependency.id for dependency in (*view.list_dependencies("secret"), *view.list_dependencies("config"))],
        [network.id for network in view.all(SwarmNetwork)],
        [(node.id, node.spec.labels) for node in view.all(Node)],
        [(volume_set.id, volume_set.node_id, volume_set.volumes) for volume_set in view.all(VolumeSet)],
        [origins.origins_of_set(volume_set) for volume_set in view.all(VolumeSet)],
        [(location.id, location.node_id) for location in view.all(DataLocation)],
        [(certificate.id, certificate.pem) for certificate in view.all(HttpCertificate)],
        [config.meta.version for config in view.all(HttpConfig)],
        [(receiver.id, receiver.destination) for receiver in view.all(AlertReceiver)],
        [replace(settings, meta=Meta(), heartbeat_error="") for settings in view.all(AlertSettings)],
        [revision.id for revision in view.all(StackRevision)],
        *(service.id for service in lasting_services(view) if service.stopped_at),
        *((values.id, values.meta.version) for values in view.all(StackValues)),
    )
    return hashlib.sha256(encode(parts)).hexdigest()


def _with_data(view: View) -> list[Service]:
    """Each run of a scheduled service may choose another node."""
    return [service for service in lasting_services(view) if not cron.is_labelled(service.spec.labels)]


def _stable_spec(view: View, service: Service) -> ServiceSpec:
    """Without what schedules and the autoscaler change all the time."""
    spec = runs.with_force_update(proven_spec(view, service), 0)
    if cron.is_labelled(spec.labels) or autoscaling.policy_or_none(spec.labels) is not None:
        return replace(spec, mode=ServiceMode())
    return spec
