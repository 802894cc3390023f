"""Canary updates (`shoal.canary`): a new task template runs on a few tasks until the user promotes it. Pure.

`Service.canary` holds the last promoted spec for as long as the current one is unpromoted. `previous_spec` is the
target of a rollback meanwhile: that spec, with the later changes of the labels and of the count.
"""

from typing import Final

from msgspec.structs import replace

from api.errors import InvalidArgument
from api.rules.labels import httplabels, runoptions, secretenv
from api.types.labels import CANARY
from api.types.labelstate import CanaryStatus
from api.types.objects import Service, Task
from api.types.swarm import ServiceSpec, UpdateConfig
from manager.labels.canary import PROMOTE, can_have_canary, count_of
from manager.spec import updatestatus
from manager.spec.specequal import specs_equal

TOKENS_MAX: Final = 32
"""How many values of `shoal.promote` a service remembers."""
_FOR_EVER_NS: Final = 1 << 62


def promoted_spec(service: Service) -> ServiceSpec | None:
    """The last promoted spec; None if that is the current one."""
    return service.canary.promoted_spec if service.canary is not None else None


def rollback_target(service: Service) -> ServiceSpec | None:
    """The spec from which every rollback of the service starts."""
    return service.previous_spec or promoted_spec(service)


def specs_in_use(service: Service) -> list[ServiceSpec]:
    """The specs from which new tasks can be created."""
    promoted = promoted_spec(service)
    return [service.spec] if promoted is None else [service.spec, promoted]


def as_promoted(service: Service) -> Service:
    """The service as its tasks outside the canary see it: with the promoted template, `shoal.run.*` options,
    secret variables and HTTP ports."""
    status = service.canary
    if status is None or status.promoted_spec is None:
        return service
    of_tasks = (runoptions.PREFIX, secretenv.PREFIX)
    labels = {name: value for name, value in service.spec.labels.items() if not name.startswith(of_tasks)}
    labels |= {name: value for name, value in status.promoted_spec.labels.items() if name.startswith(of_tasks)}
    labels = httplabels.with_backends(labels, status.promoted_spec.labels)
    spec = replace(service.spec, task_template=status.promoted_spec.task_template, labels=labels)
    return replace(service, spec=spec, spec_version=status.promoted_version)


def has_template(task: Task, service: Service) -> bool:
    return task.spec_version == service.spec_version or specs_equal(task.spec, service.spec.task_template)


def canary_update_config(config: UpdateConfig) -> UpdateConfig:
    """Before the promotion, any failure of a canary task rolls the service back, however late."""
    return replace(config, failure_action="rollback", max_failure_ratio=0, monitor=_FOR_EVER_NS)


def format_waiting_message(done: int, of: int) -> str:
    """The message of `UpdateStatus` while the update waits."""
    return f"canary: {done} of {of} tasks are new; change the label {PROMOTE} to update the others"


# --- changes of the state ---------------------------------------------------------------------------------------------


def initial_status(spec: ServiceSpec) -> CanaryStatus | None:
    """The state of a service whose spec counts as promoted."""
    return CanaryStatus(tokens=add_promotion_token([], spec)) if count_of(spec) else None


def status_after_update(service: Service, spec: ServiceSpec) -> CanaryStatus | None:
    """The state once the service has `spec`. Raises InvalidArgument if a schedule would bypass a pending promotion."""
    status = service.canary or initial_status(service.spec)
    if status is None and not count_of(spec):
        return None
    status = status or CanaryStatus(tokens=add_promotion_token([], service.spec))
    tokens = add_promotion_token(status.tokens, spec)
    promoted = status.promoted_spec or service.spec
    if _is_promotion(status, service.spec, spec):
        return CanaryStatus(tokens=tokens)
    if specs_equal(spec.task_template, promoted.task_template):
        return CanaryStatus(tokens=tokens, is_self_promoted=status.is_self_promoted)
    if not specs_equal(spec.task_template, service.spec.task_template):
        if not count_of(spec) or _abandons_update(service, spec):
            return CanaryStatus(tokens=tokens)
        return CanaryStatus(
            promoted_spec=promoted,
            promoted_version=service.spec_version if status.promoted_spec is None else status.promoted_version,
            count=count_of(spec),
            after_version=service.meta.version,
            first_token=spec.labels.get(PROMOTE),
            tokens=tokens,
        )
    if not can_have_canary(spec):
        raise InvalidArgument(
            f"service {spec.name} cannot get a schedule while its canary waits: run shoal promote {spec.name} or "
            f"docker service rollback {spec.name} first"
        )
    # `docker stack deploy` drops a label that was added by hand, so only a removal by itself is deliberate.
    if CANARY not in spec.labels and _differs_only_in(CANARY, service.spec, spec):
        return CanaryStatus(tokens=tokens)
    count = status.count if count_of(spec) in (0, count_of(service.spec)) else count_of(spec)
    return replace(status, count=count, tokens=tokens)


def _abandons_update(service: Service, spec: ServiceSpec) -> bool:
    """Whether `spec` goes back to what ran before a promoted update that has not completed."""
    status, previous = service.update_status, service.previous_spec
    if promoted_spec(service) is not None or previous is None or status is None:
        return False
    unfinished = status.state in (updatestatus.UPDATING, updatestatus.PAUSED)
    return unfinished and specs_equal(spec.task_template, previous.task_template)


def status_after_end(service: Service) -> CanaryStatus | None:
    """The state after a promotion or a rollback."""
    return None if service.canary is None else CanaryStatus(tokens=service.canary.tokens)


def promote_if_completed(service: Service) -> Service:
    """An update completes before its promotion only if its canaries are all replicas. Nothing is left to try, and a
    replica that is added later must not get the old version."""
    status = service.update_status
    if service.canary is None or service.canary.promoted_spec is None:
        return service
    if status is None or status.state != updatestatus.COMPLETED:
        return service
    return replace(service, canary=CanaryStatus(tokens=service.canary.tokens, is_self_promoted=True))


def _is_promotion(status: CanaryStatus, before: ServiceSpec, after: ServiceSpec) -> bool:
    """A value that the service had before promotes only by itself: a stack file brings its old value back with each
    deployment after a promotion by hand."""
    token = after.labels.get(PROMOTE)
    if token is None or token == before.labels.get(PROMOTE):
        return False
    return token not in status.tokens or (token != status.first_token and _differs_only_in(PROMOTE, before, after))


def _differs_only_in(label: str, before: ServiceSpec, after: ServiceSpec) -> bool:
    """Whether the label is all that changes among the labels, the tasks and their number."""
    changed = {name for name in {*before.labels, *after.labels} if before.labels.get(name) != after.labels.get(name)}
    return changed == {label} and before.mode == after.mode and specs_equal(before.task_template, after.task_template)


def add_promotion_token(tokens: list[str], spec: ServiceSpec) -> list[str]:
    token = spec.labels.get(PROMOTE)
    return tokens if token is None else [*(earlier for earlier in tokens if earlier != token), token][-TOKENS_MAX:]
