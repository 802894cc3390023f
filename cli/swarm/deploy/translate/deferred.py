"""Changes of a spec that wait until something else replaces the tasks, so that an unchanged file restarts nothing."""

import contextlib
import copy
from collections.abc import Callable, Iterator, Mapping

from msgspec.structs import replace

from api.rules.specs.specform import normal_task
from api.rules.specs.specparts import with_container
from api.types.labels import VOLUMES
from api.types.swarm import ServiceSpec
from cli.swarm.deploy.model import StackService, mounts_of
from cli.swarm.deploy.swarm import Deployed
from cli.swarm.deploy.translate import anonymous
from cli.swarm.deploy.translate.lookups import ImageLookups


@contextlib.contextmanager
def container_labels(service: StackService, current: Deployed | None) -> Iterator[None]:
    """Around the last changes of the service's spec. A `shoal.*` label under `labels` acts as a label of the service,
    so its copy on the containers changes only when something else replaces them."""
    if current is None:
        yield
        return
    wanted, before = _container_labels(service.spec), _container_labels(current.spec)
    copies = {name: value for name, value in before.items() if name.startswith("shoal.")}
    # The managers report a copy whose label the service no longer has, so that one has to go.
    if copies.keys() <= service.spec.labels.keys():
        others = {name: value for name, value in wanted.items() if not name.startswith("shoal.")}
        _set_container_labels(service, others | copies)
    yield
    if replaces_tasks(service, current.spec):
        _set_container_labels(service, wanted)


def _container_labels(spec: ServiceSpec) -> dict[str, str]:
    return spec.task_template.container_spec.labels


def _set_container_labels(service: StackService, labels: dict[str, str]) -> None:
    container = replace(service.spec.task_template.container_spec, labels=labels)
    service.spec = with_container(service.spec, container)


def name_anonymous_volumes(
    lookups: ImageLookups,
    service: StackService,
    current: Deployed | None,
    last: Callable[[], Mapping[str, ServiceSpec]],
) -> list[str]:
    """`anonymous.name_volumes`, unless that alone would replace the tasks of a service that stays on its node
    anyway. Changes the service's spec, and returns notes. `last`: by name, the newest specs in the stack's history."""
    if current is None:
        return list(anonymous.name_volumes(lookups, service, current, last().get(service.spec.name)))
    trial = copy.deepcopy(service)
    notes = list(anonymous.name_volumes(lookups, trial, current, None))
    # A failed look-up adds no mount, like an image without volumes. It must be reported whichever spec is chosen below.
    service.risks = trial.risks
    has_new_mounts = any(mount not in mounts_of(service.spec) for mount in mounts_of(trial.spec))
    has_same_policy = service.spec.labels.get(VOLUMES) == current.spec.labels.get(VOLUMES)
    is_placed = VOLUMES in current.spec.labels or service.spec.mode.on_each_node
    if has_new_mounts and has_same_policy and is_placed and not replaces_tasks(service, current.spec):
        # The deployment that next replaces its task keeps those volumes.
        return [note for note in notes if anonymous.UNREAD in note]
    service.spec, service.plan_lines = trial.spec, trial.plan_lines
    return notes


def replaces_tasks(service: StackService, before: ServiceSpec) -> bool:
    return service.force or _without_ids(service.spec) != _without_ids(before)


def _without_ids(spec: ServiceSpec) -> object:
    """The task template, as far as it can be compared before the swarm's objects are looked up."""
    task = normal_task(spec.task_template)
    container = replace(
        task.container_spec,
        secrets=[replace(reference, secret_id="") for reference in task.container_spec.secrets],
        configs=[replace(reference, config_id="") for reference in task.container_spec.configs],
        secret_env={},
    )
    networks = [replace(attachment, target="") for attachment in task.networks]
    return replace(task, container_spec=container, networks=networks, placement=None, force_update=0)
