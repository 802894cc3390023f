"""Whether a scope allows a whole spec. Each check raises Forbidden. Pure."""

from collections.abc import Collection, Iterable
from contextlib import suppress
from typing import Final

from msgspec.structs import replace

from api.errors import ShoalError
from api.rules.access.grants import Need, host_path, ungrantable_need
from api.rules.labels.references import find_in_labels
from api.types.dataplan import DataRequest
from api.types.objects import Service
from api.types.secret import DependencySpec, Kind
from api.types.swarm import EndpointSpec, NetworkSpec, ServiceSpec
from manager.access.stack import references, sizes
from manager.access.stack.fields import needs_of
from manager.access.stack.ownership import ImageUse, Ownership, image_of, stack_of
from manager.controlapi import networks, secrets, validate
from manager.labels.volumelabels import KEEP
from manager.spec.specequal import specs_equal
from manager.updates.revisions import needed_specs

_NO_PRIVILEGES: Final = (
    "port:",
    "host:",
    "shared-host:",
    "alias:",
    "registry:",
    "resource:routes",
    "resource:templates",
    f"label:{KEEP}=",
)
"""They give a task nothing but traffic and its image. Only a service's present spec sets the retention."""


def check_object(owner: Ownership, kind: str, spec: NetworkSpec | DependencySpec) -> None:
    owner.require_stack(stack_of(spec.labels))
    needs = [*references.new_name(owner, spec.name), *needs_of(owner, spec)]
    if isinstance(spec, NetworkSpec):
        needs += sizes.needs_of_new_network(owner, spec)
    owner.scope.require(f"{kind} {spec.name}", needs)


def check_new_dependency(owner: Ownership, kind: Kind, spec: DependencySpec) -> None:
    """Rollbacks and labels find a secret or config by name, so a new one changes the specs that have its name."""
    check_object(owner, kind, spec)
    secrets.check(kind, spec)
    users = [user for user in owner.own_specs if spec.name.lower() in _dependency_names(user)]
    # Earlier specs name objects that are gone, such as this one.
    needs = [need for need in needs_of_tasks(owner, users) if not need.text.startswith("name:")]
    needs += [
        Need(f"security:files-of={user.name}")
        for user in owner.other_specs
        if spec.name.lower() in _dependency_names(user)
    ]
    needs += references.needs_of_versions(owner, kind, spec.name)
    owner.scope.require(f"{kind} {spec.name}", needs)


def _dependency_names(spec: ServiceSpec) -> set[str]:
    """In lower case, and with those that a label's short name would prefer."""
    container = spec.task_template.container_spec
    names = [
        *(secret.secret_name for secret in container.secrets),
        *(config.config_name for config in container.configs),
    ]
    for named in find_in_labels(spec.labels):
        if named.kind != "service":
            names += [named.name, f"{stack_of(spec.labels)}_{named.name}"]
    return {name.lower() for name in names}


def check_service(owner: Ownership, spec: ServiceSpec, before: Service | None, images: Collection[ImageUse]) -> None:
    """`images`: those that the client's manager has verified. A service that has more than the grants allow can be
    scaled and restarted, but not changed."""
    owner.require_stack(stack_of(spec.labels))
    needs = list(needs_of(owner, spec))
    if before is None:
        if not owner.may_name(spec.name):
            needs.append(
                ungrantable_need(f"this name: it must begin with {owner.scope.stacks}_, and with no other stack's name")
            )
    else:
        owner.require_stack(stack_of(before.spec.labels))
        if is_unchanged(owner, before.spec, spec):
            return
        needs += [need._replace(is_running=True) for need in needs_of_tasks(owner, specs_of_tasks(owner, before))]
    if image_of(spec) not in images and image_of(spec) not in owner.images:
        needs.append(ungrantable_need("an image that no manager has verified"))
    owner.scope.require(f"service {spec.name}", needs)


def specs_of_tasks(owner: Ownership, service: Service) -> list[ServiceSpec]:
    """Of its present and future tasks. A client can pause an update, so that tasks outlive their spec."""
    tasks = {task.spec_version: task for task in owner.view.tasks_of_service(service.id) if task.wanted}
    present = [replace(service.spec, task_template=task.spec, labels=task.labels) for task in tasks.values()]
    return [*present, *needed_specs(owner.view, service)]


def needs_of_tasks(owner: Ownership, earlier: Iterable[ServiceSpec]) -> list[Need]:
    """Tasks of earlier specs keep running or come back, and new labels such as `shoal.backup.command` act on them."""
    return [need for need in needs_of_image(owner, earlier) if not need.text.startswith("fill:")]


def needs_of_image(owner: Ownership, users: Iterable[ServiceSpec]) -> list[Need]:
    """What an image gets if these specs run it."""
    return [need for spec in users for need in needs_of(owner, spec) if not need.text.startswith(_NO_PRIVILEGES)]


def is_unchanged(owner: Ownership, stored: ServiceSpec, spec: ServiceSpec) -> bool:
    """Apart from the count, restarts and the pace of updates."""
    with suppress(ShoalError):  # then it differs from the stored form
        spec = validate.service_spec(spec, stored)
        spec = secrets.with_variables(owner.view, networks.with_networks(owner.view, spec))
    if not specs_equal(
        stored.task_template, replace(spec.task_template, force_update=stored.task_template.force_update)
    ):
        return False
    return _unchecked_part_of(stored) == _unchecked_part_of(spec)


def _unchecked_part_of(spec: ServiceSpec) -> ServiceSpec:
    empty = ServiceSpec()
    spec = replace(spec, task_template=empty.task_template, mode=empty.mode, update_config=None, rollback_config=None)
    return replace(spec, endpoint_spec=spec.endpoint_spec or EndpointSpec())


def check_data_request(owner: Ownership, stack: str, request: DataRequest) -> None:
    """A plan looks at the nodes' paths, and a revision records who may write to them. These specs are never applied,
    and include unchanged services, so only what they add counts."""
    owner.require_stack(stack)
    check_names(owner, [*request.leaving, *request.removed, *request.counts])
    needs = added_needs(owner, [*(service.spec for service in request.services), *request.unselected])
    for service in request.services:
        if set(service.project_paths) - {mount.source for mount in service.spec.task_template.container_spec.mounts}:
            needs.add(ungrantable_need("a path that its service does not mount"))
        present = owner.view.service_named(service.spec.name)
        recorded = present.data.project_paths if present is not None and present.data is not None else []
        # A recorded path is backed up, and restored as root, for each of the stack's services that mounts it.
        if new := service.paths_for_backups - {*recorded}:
            of_stack = (need for spec in (service.spec, *owner.own_specs) for need in needs_of(owner, spec))
            needs |= {need for need in of_stack if host_path(need.text) in new}
    owner.scope.require(f"stack {stack}", needs)


def added_needs(owner: Ownership, specs: Iterable[ServiceSpec]) -> set[Need]:
    """What the specs need, and their present services do not. Raises Forbidden for a service of another stack."""
    needs: set[Need] = set()
    for spec in specs:
        owner.require_stack(stack_of(spec.labels))
        check_names(owner, [spec.name])
        added = set(needs_of(owner, spec))
        if (present := owner.view.service_named(spec.name)) is not None:
            added -= set(needs_of(owner, present.spec))
        needs |= added
    return needs


def check_names(owner: Ownership, services: Iterable[str]) -> None:
    for name in services:
        if any(references.needs_of_service(owner, name)):
            raise owner.scope.refusal(f"the service {name}")
