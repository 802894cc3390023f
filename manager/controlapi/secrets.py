"""Secrets and configs: limits, users, and the operations on them. Run on the leader.

Texts are dockerd's. Both kinds have the same life: only labels ever change, and secrets and configs in use can't be
removed.
"""

import hmac
import re
from collections.abc import Callable, Mapping, Sequence
from itertools import chain

import msgspec

from api.errors import Conflict, InvalidArgument, NotSupported, OutOfSequence
from api.rules.labels import httplabels, secretenv
from api.rules.labels.references import VERSION_OF, files_of
from api.rules.specs import templates
from api.rules.specs.specparts import with_container
from api.types.labels import STACK_LABEL
from api.types.objects import Service
from api.types.secret import DATA_BYTES, TYPES, Config, DependencySpec, Kind, Secret
from api.types.stacks import StackRevision
from api.types.swarm import ConfigReference, ContainerSpec, SecretReference, ServiceSpec
from api.wire.filters import matches_labels
from base.ids import swarm_id
from manager import operations as ops
from manager.controlapi.lookup import find_by_prefix
from manager.data.volumesets import backup_secret
from manager.httpproxy.checks import is_retained
from manager.labels.variables import secrets_of
from manager.store.store import TRANSACTION_BYTES_MAX, Batch, Store
from manager.store.transitions import Component
from manager.store.view import View
from manager.updates.revisions import needed_specs

NAME_LENGTH_MAX = 64
LABEL_BYTES_MAX = 100_000
assert max(DATA_BYTES.values()) + 2 * LABEL_BYTES_MAX < TRANSACTION_BYTES_MAX

_NAME = re.compile(r"[a-zA-Z0-9]+(?:[a-zA-Z0-9-_.]*[a-zA-Z0-9])?", re.ASCII)


class DependencyMutations:
    """Runs the operations on secrets and configs."""

    def __init__(self, store: Store) -> None:
        self._store = store

    def handlers(self) -> ops.Handlers:
        return {ops.CreateDependency: self.create, ops.UpdateDependency: self.update, ops.RemoveDependency: self.remove}

    async def _update_store[T](self, change: Callable[[Batch], T]) -> T:
        return await self._store.update(Component.CONTROL_API, change)

    async def create(self, operation: ops.CreateDependency) -> str:
        kind, requested = operation.kind, operation.spec
        check(kind, requested)
        spec = DependencySpec(
            name=requested.name, labels=requested.labels, data=requested.data, templating=requested.templating
        )

        def change(batch: Batch) -> str:
            if batch.view.dependency_named(kind, spec.name) is not None:
                raise Conflict(f"{kind} {spec.name} already exists")
            dependency = TYPES[kind](id=swarm_id(), spec=spec)
            batch.put(dependency)
            return dependency.id

        return await self._update_store(change)

    async def update(self, operation: ops.UpdateDependency) -> None:
        requested = operation.spec
        check_labels(requested)

        def change(batch: Batch) -> None:
            dependency = find(batch.view, operation.kind, operation.ref)
            same = not requested.data or hmac.compare_digest(requested.data, dependency.spec.data)
            if requested.name != dependency.spec.name or not same:
                raise InvalidArgument("only updates to Labels are allowed")
            if operation.version != dependency.meta.version:
                raise OutOfSequence("update out of sequence")
            batch.put(
                msgspec.structs.replace(
                    dependency, spec=msgspec.structs.replace(dependency.spec, labels=requested.labels)
                )
            )

        await self._update_store(change)

    async def remove(self, operation: ops.RemoveDependency) -> None:
        def change(batch: Batch) -> None:
            dependency = find(batch.view, operation.kind, operation.ref)
            view, kind, name = batch.view, operation.kind, dependency.spec.name
            users = [
                service.spec.name for service in view.all(Service) if _service_needs(view, service, kind, dependency)
            ]
            if users:
                noun = "service" if len(users) == 1 else "services"
                raise InvalidArgument(
                    f"{operation.kind} '{dependency.spec.name}' is in use by the following {noun}: {', '.join(users)}"
                )
            if stack := _stack_that_may_return_to(view, kind, dependency):
                raise InvalidArgument(
                    f"{kind} '{name}' is needed to roll back the stack {stack}. Deployments remove it with its last "
                    f"revision. To remove it now, run shoal history --clear {stack}"
                )
            batch.delete(dependency)

        await self._update_store(change)


def check(kind: Kind, spec: DependencySpec) -> None:
    """Validate a new secret or config. Raises InvalidArgument, never with any of the data."""
    if not spec.name:
        raise InvalidArgument("name must be provided")
    if len(spec.name) > NAME_LENGTH_MAX or not _NAME.fullmatch(spec.name):
        raise InvalidArgument(
            "invalid name, only 64 [a-zA-Z0-9-_.] characters allowed, and the "
            "start and end character must be [a-zA-Z0-9]"
        )
    if not 0 < len(spec.data) < DATA_BYTES[kind]:
        raise InvalidArgument(f"{kind} data must be larger than 0 and less than {DATA_BYTES[kind]} bytes")
    if spec.templating is not None and spec.templating.name != "golang":
        raise InvalidArgument(f'Templating: unrecognized template type "{spec.templating.name}": only golang is known')
    check_labels(spec)


def check_labels(spec: DependencySpec) -> None:
    """Raises InvalidArgument for labels too long for a transaction beside the data."""
    if sum(len(text.encode()) for text in chain(*spec.labels.items())) > LABEL_BYTES_MAX:
        raise InvalidArgument(f"Labels: at most {LABEL_BYTES_MAX} bytes")


def find(view: View, kind: Kind, ref: str) -> Secret | Config:
    """By id, name or unique prefix of an id. Raises NotFound, InvalidArgument (ambiguous)."""
    exact = view.get_dependency(kind, ref) or view.dependency_named(kind, ref)
    return exact or find_by_prefix(kind, view.list_dependencies(kind), ref)


def select(view: View, kind: Kind, filters: Mapping[str, Sequence[str]]) -> Sequence[Secret | Config]:
    """Secrets and configs with any of the given ids, names or prefixes of them, and with all given labels. Names match
    in any case."""
    ids = filters.get("id", ())
    names, prefixes = ([value.lower() for value in filters.get(key, ())] for key in ("names", "name"))

    def matches_filters(dependency: Secret | Config) -> bool:
        name, labels = dependency.spec.name.lower(), dependency.spec.labels
        if not matches_labels(filters.get("label", ()), labels):
            return False
        if not (ids or names or prefixes):
            return True
        return dependency.id.startswith(tuple(ids)) or name in names or name.startswith(tuple(prefixes))

    return [dependency for dependency in view.list_dependencies(kind) if matches_filters(dependency)]


# --- their services --------------------------------------------------------------------------------------------------


def _service_needs(view: View, service: Service, kind: Kind, dependency: Secret | Config) -> bool:
    """Also for a rollback that the swarm would make by itself, and to protect the tasks of an earlier spec."""
    name = dependency.spec.name
    for spec in needed_specs(view, service):
        if _uses_dependency(spec, dependency) or _is_in_a_route(spec, kind, name):
            return True
    return kind == "secret" and (name == backup_secret(view, service) or is_retained(view, service, name))


def _is_in_a_route(spec: ServiceSpec, kind: Kind, name: str) -> bool:
    for labels in httplabels.routes(spec.labels):
        names = labels.secrets if kind == "secret" else [labels.policy.page_config]
        if name.lower() in map(str.lower, names):
            return True
    return False


def _stack_that_may_return_to(view: View, kind: Kind, dependency: Secret | Config) -> str:
    """Only for the versions that `shoal deploy` makes and removes. Users decide about their own objects."""
    stack = dependency.spec.labels.get(STACK_LABEL, "")
    if not stack or VERSION_OF not in dependency.spec.labels:
        return ""
    if not any(service.spec.labels.get(STACK_LABEL) == stack for service in view.all(Service)):
        return ""  # docker stack rm removes the services first
    specs = (spec for revision in view.all(StackRevision) if revision.stack == stack for spec in revision.services)
    return stack if any((kind, dependency.spec.name) in files_of(spec) for spec in specs) else ""


def _uses_dependency(spec: ServiceSpec, dependency: Secret | Config) -> bool:
    as_variable = dependency.spec.name in spec.task_template.container_spec.secret_env.values()
    return dependency.id in dependency_ids_of(spec) or (as_variable and isinstance(dependency, Secret))


def dependency_ids_of(spec: ServiceSpec) -> set[str]:
    """The ids of the secrets and configs of a service's containers."""
    container = spec.task_template.container_spec
    return {secret.secret_id for secret in container.secrets} | {config.config_id for config in container.configs}


def with_variables(view: View, spec: ServiceSpec) -> ServiceSpec:
    """With the secrets that its labels name, whatever the client has sent for them. Raises InvalidArgument."""
    container = spec.task_template.container_spec
    variables = {}
    for name, secret in secrets_of(view, spec).items():
        if secret is None:  # the text may be a password, given by mistake
            raise InvalidArgument(f"label {secretenv.PREFIX}{name}: there is no secret with this name")
        secretenv.value_of(name, secret.spec.data)
        variables[name] = secret.spec.name
    if variables == container.secret_env:
        return spec
    return with_container(spec, msgspec.structs.replace(container, secret_env=variables))


def check_references(view: View, spec: ServiceSpec) -> None:
    """Raises InvalidArgument for an unknown secret or config, an impossible file or an unknown placeholder;
    NotSupported for a config other than a file."""
    container = spec.task_template.container_spec
    templates.expand_container(container, templates.make_context(labels=spec.labels))
    for config in container.configs:
        if config.runtime is not None:
            raise NotSupported("ContainerSpec.Configs.Runtime: configs are files of the container only")
        if config.file is None:
            raise InvalidArgument("invalid Config: either File or Runtime should be set")
    _check_files("secret", container)
    _check_files("config", container)
    _check_there(view, "secret", [(secret.secret_id, secret.secret_name) for secret in container.secrets])
    _check_there(view, "config", [(config.config_id, config.config_name) for config in container.configs])
    if missing := [name for name in container.secret_env.values() if view.dependency_named("secret", name) is None]:
        raise InvalidArgument(f"secret not found: {', '.join(missing)}")


def _check_files(kind: Kind, container: ContainerSpec) -> None:
    taken: dict[str, str] = {}
    mounted: Sequence[SecretReference | ConfigReference]
    mounted = container.secrets if kind == "secret" else container.configs
    for reference in mounted:
        named = _id_and_name_of(reference)
        if not all(named):
            raise InvalidArgument(f"malformed {kind} reference")
        if reference.file is None:
            raise InvalidArgument(f"malformed {kind} reference, no target provided")
        target = reference.file
        if not target.name or "\0" in target.name:
            raise InvalidArgument(f"malformed file {kind} reference, invalid target file name provided")
        for field, value in (("UID", target.uid), ("GID", target.gid)):
            if value and not (value.isascii() and value.isdecimal() and int(value) < 2**32 - 1):
                raise InvalidArgument(f'{kind} {named[1]}: File.{field} "{value}" is not a numeric user or group ID')
        if target.name in taken:
            raise InvalidArgument(
                f"{kind} references '{taken[target.name]}' and '{named[1]}' have a conflicting target: '{target.name}'"
            )
        taken[target.name] = named[1]


def _id_and_name_of(reference: SecretReference | ConfigReference) -> tuple[str, str]:
    """Id and name."""
    if isinstance(reference, SecretReference):
        return reference.secret_id, reference.secret_name
    return reference.config_id, reference.config_name


def _check_there(view: View, kind: Kind, references: Sequence[tuple[str, str]]) -> None:
    """Id and name must match: a user with a certain secret in mind must not get another."""
    missing = []
    for dependency_id, name in references:
        dependency = view.get_dependency(kind, dependency_id)
        if dependency is None or dependency.spec.name != name:
            missing.append(name)
    if missing:
        noun = kind if len(missing) == 1 else f"{kind}s"
        raise InvalidArgument(f"{noun} not found: {', '.join(missing)}")
