"""What belongs to the stacks of a scope. Pure.

A stored object belongs to the stack in its label. A new object and a volume have only a name, and `shop_eu_data` fits
the stacks `shop` and `shop_eu`, so names are compared with all stacks that the store knows.
"""

import re
from collections.abc import Iterable, Mapping
from functools import cached_property
from typing import NamedTuple

from msgspec.structs import replace

from api.errors import Forbidden
from api.rules.access.grants import FIXED_PLACEHOLDER, Scope
from api.rules.labels.httplabels import hosts_of
from api.types.access import ApiClient
from api.types.labels import STACK_LABEL
from api.types.objects import Service, SwarmNetwork
from api.types.stacks import StackRevision
from api.types.swarm import IMAGE_ID_LABEL, Mount, ServiceSpec
from api.types.volumelocations import DataLocation
from manager.controlapi.hostclaims import claimed_hosts
from manager.store.view import View


class ImageUse(NamedTuple):
    name: str
    ids: tuple[str, ...]
    """The builds that the name stands for. That in the label counts too, because a rollback pins the service to it."""
    is_pinned: bool


def image_of(spec: ServiceSpec) -> ImageUse:
    container, pin = spec.task_template.container_spec, spec.task_template.pinned_image
    ids = {container.labels.get(IMAGE_ID_LABEL, "")}
    if pin is not None:
        ids |= {pin.id, *pin.images}
    return ImageUse(container.image, tuple(sorted(ids - {""})), pin is not None)


def mounts_of(spec: ServiceSpec) -> list[Mount]:
    """With the service's name in place of its placeholders. The client chooses it, so no grant may leave it open."""
    values = {"Service.Name": spec.name, "Task.Name": spec.name + ".{{.Task.Slot}}.{{.Task.ID}}"}

    def fill_placeholders(text: str) -> str:
        return FIXED_PLACEHOLDER.sub(lambda match: values.get(match[1], match[0]), text)

    mounts = []
    for mount in spec.task_template.container_spec.mounts:
        options = mount.volume_options
        if options is not None and (driver := options.driver_config) is not None:
            driver = replace(driver, options={key: fill_placeholders(value) for key, value in driver.options.items()})
            options = replace(options, driver_config=driver)
        mounts.append(replace(mount, source=fill_placeholders(mount.source), volume_options=options))
    return mounts


def stack_of(labels: Mapping[str, str]) -> str:
    return labels.get(STACK_LABEL, "")


def client_of(view: View, name: str) -> ApiClient:
    """Raises Forbidden."""
    client = view.get(ApiClient, name)
    if client is None or not client.stack:  # a manager of release 0.4.0 drops the field
        raise Forbidden(f"access denied: the certificate {name} has been revoked, or has no stack")
    return client


class Ownership:
    """For one check: it does not follow later changes of the store."""

    def __init__(self, view: View, scope: Scope) -> None:
        self.view, self.scope = view, scope

    @classmethod
    def of_client(cls, view: View, name: str) -> Ownership:
        """Raises Forbidden."""
        client = client_of(view, name)
        return cls(view, Scope(name, client.stack, tuple(client.grants), client.includes_prefix))

    def owns(self, labels: Mapping[str, str]) -> bool:
        return self.scope.covers(stack_of(labels))

    def require_stack(self, stack: str) -> None:
        if not self.scope.covers(stack):
            raise self.scope.refusal(f"the stack {stack}" if stack else "an object without a stack")

    def list_restorable(self, stack: str) -> list[ServiceSpec]:
        """The specs to which the stack's last deployment may return, while it has no verdict."""
        revisions = [revision for revision in self.view.all(StackRevision) if revision.stack == stack]
        last = max(revisions, key=lambda revision: revision.number, default=None)
        return [] if last is None or last.pending is None else last.pending.restorable

    def list_recorded(self, name: str) -> list[ServiceSpec]:
        """The specs that revisions have for one of the client's services, the oldest first."""
        revisions = sorted(self.view.all(StackRevision), key=lambda revision: revision.number)
        specs = (spec for revision in revisions for spec in revision.services if spec.name == name)
        return [spec for spec in specs if self.owns(spec.labels)]

    @cached_property
    def _specs(self) -> list[ServiceSpec]:
        """All that run, or that a rollback can bring back."""
        specs = [spec for service in self.view.all(Service) for spec in (service.spec, service.previous_spec) if spec]
        for revision in self.view.all(StackRevision):
            specs += revision.services
            if revision.pending is not None:
                specs += revision.pending.restorable
        return specs

    @cached_property
    def own_specs(self) -> list[ServiceSpec]:
        return [spec for spec in self._specs if self.owns(spec.labels)]

    @cached_property
    def other_specs(self) -> list[ServiceSpec]:
        return [spec for spec in self._specs if not self.owns(spec.labels)]

    @cached_property
    def other_services(self) -> list[Service]:
        return [service for service in self.view.all(Service) if not self.owns(service.spec.labels)]

    @cached_property
    def other_hosts(self) -> set[str]:
        return {host for service in self.other_services for host in claimed_hosts(self.view, service)}

    @cached_property
    def earlier_hosts(self) -> set[str]:
        """Those that a rollback of another stack may need, and that the scope's stacks have not been given since."""
        own = [service.spec for service in self.view.all(Service) if self.owns(service.spec.labels)]
        return {host for spec in self.other_specs for host in hosts_of(spec)}.difference(*map(hosts_of, own))

    @cached_property
    def images(self) -> set[ImageUse]:
        return set(map(image_of, self.own_specs))

    @cached_property
    def _other_stacks(self) -> set[str]:
        """Also removed ones that have left volumes, and future ones that have a certificate. In lower case, because the
        names of services and secrets ignore it."""
        view = self.view
        stacks = {stack_of(spec.labels) for spec in self.other_specs}
        stacks |= {stack_of(network.spec.labels) for network in view.all(SwarmNetwork)}
        stacks |= {location.stack for location in view.all(DataLocation)}
        stacks |= {client.stack for client in view.all(ApiClient) if client.stack != self.scope.stacks}
        return {stack.lower() for stack in stacks if stack and not self.scope.covers(stack)}

    def may_name(self, name: str, separators: str = "_") -> bool:
        """Whether the name begins with a stack of the scope, and with no other stack that is at least as long."""
        stacks = _possible_stacks(name, separators)
        own = next(filter(self.scope.covers, stacks), None)
        if own is None:
            return False
        return not any(self._is_other(stack) for stack in stacks if len(stack) >= len(own))

    def _is_other(self, stack: str) -> bool:
        # Another certificate's pattern may include this scope's stacks. Both clients then have them.
        if self.scope.covers(stack):
            return stack.lower() in self._other_stacks
        return any(Scope.of_pattern(other).covers(stack.lower()) for other in self._other_stacks)

    def owns_volume(self, source: str) -> bool:
        """Stricter than `may_name`, because the volume may exist on a node, with data."""
        if not re.fullmatch(r"[\w.-]+", FIXED_PLACEHOLDER.sub("", source), re.ASCII):
            return False
        start = source.partition("{{")[0]
        stacks = _possible_stacks(start, "_")
        if not any(map(self.scope.covers, stacks)) or any(map(self._is_other, stacks)):
            return False
        if start != source and any(stack.startswith(start.lower()) for stack in self._other_stacks):
            return False
        # An administrator's backup job does not take a volume from the stack that mounts it.
        if source in _volume_names_of(self.own_specs):
            return True
        return not any(may_coincide(source, other) for other in _volume_names_of(self.other_specs))


def _possible_stacks(name: str, separators: str) -> list[str]:
    """The shortest first."""
    return [name[:position] for position, character in enumerate(name[:256]) if character in separators]


def _volume_names_of(specs: Iterable[ServiceSpec]) -> set[str]:
    return {mount.source for spec in specs for mount in mounts_of(spec) if mount.type == "volume"}


def may_coincide(own: str, other: str) -> bool:
    """Whether two sources can expand to one name, as far as the text before their first placeholder tells."""
    own_start, other_start = own.partition("{{")[0], other.partition("{{")[0]
    if own_start != own and other_start.startswith(own_start):
        return True
    if other_start and other_start != other:
        return own_start.startswith(other_start)
    return own == other
