"""A service after its creation, an update, a promotion or a rollback, with the stored state of its labels. Pure.

Everything that gives a service a new spec on a user's behalf goes through here, so the state cannot be bypassed.
"""

from collections.abc import Callable, Collection, Sequence

from msgspec.structs import replace

from api.errors import Conflict, InvalidArgument
from api.rules.labels import accesscontrol, httplabels, publishing, runoptions
from api.rules.labels.references import VERSION_OF
from api.rules.specs import constraints
from api.rules.stacks import rollbacks
from api.types.labels import BUILD_KEY
from api.types.lease import is_exclusive
from api.types.objects import Node, Service, Task, TaskState, UpdateStatus
from api.types.swarm import PinnedImage, Placement, ServiceSpec
from manager.assets.images import is_rolled_back_by_client, record_rollback
from manager.cron import runs
from manager.cron import schedule as cron
from manager.cron.jobiteration import next_iteration
from manager.data import homes
from manager.data.locations import location_of, with_present_constraints
from manager.labels import validate
from manager.labels.canary import PROMOTE, can_have_canary
from manager.spec import protection, updatestatus
from manager.spec.specequal import specs_equal
from manager.startup.versions import is_from_compose
from manager.store.view import View
from manager.updates import canary


def prepare_new_service(view: View, service: Service, now: int) -> Service:
    service = replace(
        service, job=next_iteration(view, service.spec, None, now), canary=canary.initial_status(service.spec)
    )
    return replace(service, schedule=runs.initial_status(view, service, now))


def apply_update(view: View, service: Service, spec: ServiceSpec, now: int) -> Service:
    """Raises InvalidArgument as `canary.status_after_update`."""
    tasks = view.tasks_of_service(service.id)
    spec = runs.with_run_number(service, spec)
    if spec == service.spec and _keeps_state(service):
        paused = service.update_status is not None and service.update_status.state in updatestatus.PAUSES
        return replace(service, update_status=None) if paused else service
    after = replace(
        service,
        spec=spec,
        previous_spec=service.spec,
        update_status=None,
        canary=canary.status_after_update(service, spec),
        job=next_iteration(view, spec, service, now),
    )
    after = replace(after, schedule=runs.status_after_update(view, service, after, now))
    after = replace(after, newest_build=newest_build(service, spec))
    if is_rolled_back_by_client(view, service, now):
        after = record_rollback(service, after)
    after = _with_rollback_target(service, after, tasks)
    if after.previous_spec is not None:
        after = replace(after, previous_spec=with_present_constraints(view, after.previous_spec, spec))
    after = homes.with_dropped_volumes(after, tasks, now, view.all(Node), location_of(view, spec.labels))
    return protection.record_relabelings(service, after, tasks)


def newest_build(service: Service, *later: ServiceSpec) -> PinnedImage | None:
    """Of all that the service and the `later` specs are or were pinned to. Its own specs count too, because leaders
    before 0.4.0 do not store the field."""
    specs = [*later, service.spec, *filter(None, [service.previous_spec])]
    builds = [*(spec.task_template.pinned_image for spec in specs), service.newest_build]
    return max(filter(None, builds), key=lambda build: build.named_at, default=None)


def _keeps_state(service: Service) -> bool:
    """Whether the same spec again changes nothing. Otherwise it does what it does in Docker: it replaces the previous
    spec, and runs a job again."""
    if service.schedule is not None or updatestatus.is_under_way(service):
        return True
    labelled = service.canary is not None or any(name.partition(".")[0] == "shoal" for name in service.spec.labels)
    return labelled and not service.spec.mode.is_job


def _with_rollback_target(before: Service, after: Service, tasks: Sequence[Task]) -> Service:
    """`after` with a previous spec that has proved itself, and with the status of an update that it does not
    interrupt."""
    same_tasks = specs_equal(before.spec.task_template, after.spec.task_template)
    was, now = canary.promoted_spec(before), canary.promoted_spec(after)
    if was is not None:
        previous = canary.rollback_target(before) or was
        if same_tasks:  # only the canary's own version is on trial
            previous = _with_same_change(previous, before.spec, after.spec, was)
        if now is None:
            status = _resume_update_status(before) if same_tasks else None
        else:
            status = before.update_status if same_tasks and updatestatus.is_under_way(before) else None
        return replace(after, previous_spec=previous, update_status=status)
    if now is not None:
        return replace(after, previous_spec=now)
    if before.previous_spec is not None and _is_untried(before, tasks):
        previous = _with_same_change(before.previous_spec, before.spec, after.spec, before.previous_spec)
        return replace(after, previous_spec=previous if same_tasks else before.previous_spec)
    if same_tasks and before.previous_spec is not None and _is_unfinished(before, tasks):
        # The present template may still fail, so it must not become the target of a rollback.
        previous = _with_same_change(before.previous_spec, before.spec, after.spec, before.previous_spec)
        goes_on = updatestatus.is_under_way(before) and can_have_canary(after.spec)
        keeps_status = goes_on or _stays_paused(before, after.spec)
        return replace(after, previous_spec=previous, update_status=before.update_status if keeps_status else None)
    if after.canary is not None and same_tasks:
        if updatestatus.is_under_way(before):
            return replace(after, previous_spec=before.previous_spec, update_status=before.update_status)
        if _without_token(before.spec) == _without_token(after.spec):
            return replace(after, previous_spec=before.previous_spec)
    if same_tasks and updatestatus.is_under_way(before) and can_have_canary(after.spec):
        return replace(after, update_status=before.update_status)  # a rollback goes on under its own rules
    return after


def _stays_paused(service: Service, spec: ServiceSpec) -> bool:
    """Scaling must not stop another working replica for the version that has failed. In Docker, every update resumes a
    paused one, so a plain service does that."""
    status = service.update_status
    if status is None or status.state != updatestatus.PAUSED or not is_from_compose(service):
        return False
    return spec.mode != service.spec.mode and spec.labels == service.spec.labels


def _is_untried(service: Service, tasks: Sequence[Task]) -> bool:
    """Whether the service has got its template while it was stopped. That must not become a rollback's target."""
    if not service.stopped_at or not tasks or not can_have_canary(service.spec):
        return False
    return not canary.has_template(max(tasks, key=lambda task: task.meta.created_at), service)


def _is_unfinished(service: Service, tasks: Sequence[Task]) -> bool:
    """Whether a rolling update is under way, is paused, or is about to be begun by the orchestrator."""
    if not can_have_canary(service.spec):
        return False
    if service.update_status is not None:
        return service.update_status.state in (updatestatus.UPDATING, updatestatus.PAUSED)
    return any(task.desired_state <= TaskState.RUNNING and not canary.has_template(task, service) for task in tasks)


def _with_same_change(
    previous: ServiceSpec, before: ServiceSpec, after: ServiceSpec, proven: ServiceSpec
) -> ServiceSpec:
    """`previous` with the count and the labels that have changed from `before` to `after`. They are not part of the
    update that is under way, so its rollback does not undo them. `proven`: the spec that the old tasks need."""
    changed = {name for name in {*before.labels, *after.labels} if before.labels.get(name) != after.labels.get(name)}
    # Container options may be what fails. A port that was private for the earlier tasks stays so.
    changed = {name for name in changed if not name.startswith(runoptions.PREFIX)}
    changed -= {name for name in proven.labels if name.startswith(publishing.PREFIX)}
    changed.discard(BUILD_KEY)  # it describes the image of its own spec
    result = replace(previous, mode=previous.mode if after.mode == before.mode else after.mode)
    if _fits_tasks(whole := _with_labels(result, after, changed), proven):
        return whole
    # The labels of one feature depend on each other, and `previous` may lack those that the update has added.
    for feature in sorted(set(map(_feature_of, changed))):
        spec = _with_labels(result, after, {name for name in changed if _feature_of(name) == feature})
        if _fits_tasks(spec, proven):
            result = spec
    return result


def _feature_of(label: str) -> str:
    """For example, `shoal.http` for `shoal.http.host`."""
    return ".".join(label.split(".")[:2]) if label.startswith("shoal.") else ""


def _with_labels(spec: ServiceSpec, source: ServiceSpec, names: Collection[str]) -> ServiceSpec:
    """A label that `source` lacks is removed."""
    labels = {name: value for name, value in spec.labels.items() if name not in names}
    return replace(spec, labels=labels | {name: value for name, value in source.labels.items() if name in names})


def _fits_tasks(spec: ServiceSpec, previous: ServiceSpec) -> bool:
    """Whether the labels of `spec` are valid, and work with the tasks of `previous`."""
    try:
        validate.check_labels(spec)
    except InvalidArgument:
        return False
    if any(not loss.is_other_file for loss in accesscontrol.find_losses(previous.labels, spec.labels)):
        return False  # that program may rely on the protection
    return can_have_canary(spec) and not httplabels.replaces_task(previous.labels, spec)


def _resume_update_status(service: Service) -> UpdateStatus | None:
    """After a promotion the same update goes on, and still monitors the tasks that it has started."""
    status = service.update_status
    if status is None or status.state != updatestatus.UPDATING:
        return None
    return updatestatus.without_wait(status)


def _without_token(spec: ServiceSpec) -> ServiceSpec:
    return replace(spec, labels={name: value for name, value in spec.labels.items() if name != PROMOTE})


def describe_update_effect(view: View, before: Service, after: Service) -> str:
    """What an update does to the service's tasks, for `shoal plan`; empty if nothing."""
    same_tasks = specs_equal(before.spec.task_template, after.spec.task_template)
    was, now = canary.promoted_spec(before), canary.promoted_spec(after)
    if runs.has_runs(after):
        return "" if same_tasks else "its next run would have the change"
    if after.job is not None:
        return "the job would run again"
    if now is not None and after.canary is not None:
        return "" if same_tasks else f"{after.canary.count} of its tasks would be replaced, as a canary"
    if was is not None and same_tasks:
        return "its canary would be promoted"
    if was is not None and specs_equal(was.task_template, after.spec.task_template):
        return "its canary would go back to the promoted spec"
    same_tasks = same_tasks or _differs_only_in_placement(view, before, after)
    same_tasks &= not httplabels.replaces_task(before.spec.labels, after.spec)
    same_tasks = same_tasks and not _gets_ingress(view, before, after)
    same_tasks = same_tasks and is_exclusive(before.spec.labels) == is_exclusive(after.spec.labels)
    return "" if same_tasks and before.spec.host_ports == after.spec.host_ports else "its tasks would be replaced"


def _gets_ingress(view: View, before: Service, after: Service) -> bool:
    """Whether a first port or route needs the ingress network, and a task is not on it. A task that has had a port
    earlier still is."""
    ingress = view.ingress()
    if ingress is None or httplabels.is_on_ingress(before.spec) or not httplabels.is_on_ingress(after.spec):
        return False
    tasks = (task for task in view.tasks_of_service(before.id) if task.wanted)
    return any(all(attachment.network_id != ingress.id for attachment in task.networks) for task in tasks)


def _differs_only_in_placement(view: View, before: Service, after: Service) -> bool:
    """And only in constraints that the nodes of all tasks meet. The orchestrator then keeps the tasks."""
    old, new = before.spec.task_template, after.spec.task_template
    placement = replace(old.placement or Placement(), constraints=(new.placement or Placement()).constraints)
    if not specs_equal(replace(old, placement=placement), new):
        return False
    wanted = constraints.parse(placement.constraints)
    tasks = (task for task in view.tasks_of_service(before.id) if task.desired_state <= TaskState.RUNNING)
    nodes = [view.get(Node, task.node_id) for task in tasks]
    return all(node is not None and constraints.are_satisfied(wanted, node) for node in nodes)


def promote_canary(view: View, service: Service) -> Service:
    """Raises Conflict if no canary waits."""
    if service.canary is not None and service.canary.is_self_promoted:
        # A script that promotes each update cannot know whether the swarm was faster.
        return replace(service, canary=canary.status_after_end(service))
    if canary.promoted_spec(service) is None:
        raise Conflict(
            f"cannot promote service {service.spec.name}: it has no canary that waits. "
            f"shoal status {service.spec.name} shows its last update"
        )
    after = replace(service, canary=canary.status_after_end(service), update_status=_resume_update_status(service))
    return protection.record_relabelings(service, after, view.tasks_of_service(service.id))


def rolled_back(view: View, service: Service, now: int) -> Service:
    """The service with its previous spec. A job begins again with this spec, at once: there is nothing to roll. A
    scheduled service uses it from its next run.

    Raises InvalidArgument without a previous spec.
    """
    promoted_spec = canary.promoted_spec(service)
    spec = canary.rollback_target(service)
    if spec is None:
        raise InvalidArgument(f"service {service.id} does not have a previous spec")
    # A user who was removed from an htpasswd file must not regain access.
    sources = {secret.spec.name: secret.spec.labels.get(VERSION_OF, "") for secret in view.list_dependencies("secret")}
    in_use = [reference.name for reference in accesscontrol.password_files(service.spec)]
    spec = accesscontrol.with_versions(spec, in_use, sources)
    if service.schedule is not None and cron.is_labelled(spec.labels):
        spec = runs.with_force_update(spec, service.spec.task_template.force_update)
    after = replace(
        service,
        spec=spec,
        previous_spec=service.spec if promoted_spec is None else None,  # a second rollback must not promote
        canary=canary.status_after_end(service) or canary.initial_status(spec),
        newest_build=newest_build(service),
        job=next_iteration(view, spec, service, now),
    )
    after = replace(after, schedule=runs.status_after_update(view, service, after, now))
    tasks = view.tasks_of_service(service.id)
    after = homes.with_dropped_volumes(after, tasks, now, view.all(Node), location_of(view, spec.labels))
    after = protection.record_relabelings(service, after, tasks)
    after = record_rollback(service, after)
    status = UpdateStatus(state=updatestatus.ROLLING_BACK, started_at=now, message="manually requested rollback")
    return replace(after, update_status=None if after.job is not None or runs.has_runs(after) else status)


def spec_after_failure(service: Service, find_taken_hosts: Callable[[ServiceSpec], Collection[str]]) -> ServiceSpec:
    """What an automatic rollback restores, by the rule of `api.rules.stacks.rollbacks`."""
    earlier = canary.rollback_target(service) or service.spec
    earlier = rollbacks.without_hosts(earlier, find_taken_hosts(earlier), service.spec)
    return rollbacks.with_safeguards(earlier, service.spec)


def rollback_spec(view: View, service: Service) -> ServiceSpec | None:
    """The spec to which the swarm would return by itself, if the update that is under way failed."""
    config, status = service.spec.update_config, service.update_status
    if config is None or config.failure_action != "rollback":
        return None
    if status is not None:
        return service.previous_spec if status.state == updatestatus.UPDATING else None
    # The orchestrator has not begun the update yet.
    wanted = (task for task in view.tasks_of_service(service.id) if task.desired_state <= TaskState.RUNNING)
    return service.previous_spec if any(not canary.has_template(task, service) for task in wanted) else None


def needed_specs(view: View, service: Service) -> list[ServiceSpec]:
    """Those from which the swarm can create tasks without a further command."""
    return [*canary.specs_in_use(service), *filter(None, [rollback_spec(view, service)])]
