"""Which build a service is pinned to after a creation or an update. Pure."""

from collections.abc import Iterable

from msgspec.structs import replace

from api.errors import ShoalError
from api.rules.labels import secretenv
from api.types.objects import Service
from api.types.swarm import IMAGE_ID_LABEL, EndpointSpec, PinnedImage, ServiceSpec
from manager.controlapi import validate
from manager.spec.specequal import specs_equal
from manager.updates.revisions import newest_build


def with_pin(spec: ServiceSpec, pin: PinnedImage | None) -> ServiceSpec:
    return replace(spec, task_template=replace(spec.task_template, pinned_image=pin))


def leaves_tasks_alone(before: ServiceSpec, requested: ServiceSpec, *, scaling: bool = False) -> bool:
    """Whether an update changes the service, but nothing of its tasks: scaling, labels, ports or update settings. Such
    an update must not roll out a new build. One that changes nothing at all asks for the new build, as
    `docker service update --image NAME` does, unless it is known to be `scaling` to the present count."""
    try:
        pinned = with_pin(requested, before.task_template.pinned_image)
        after = validate.service_spec(replace(pinned, name=before.name), before)
    except ShoalError:
        return False  # the leader reports it
    # The leader derives the variables from the labels, and the docker CLI does not send them back.
    if secretenv.secrets_by_variable(before.labels) != secretenv.secrets_by_variable(after.labels):
        return False
    container = replace(after.task_template.container_spec, secret_env=before.task_template.container_spec.secret_env)
    template = replace(after.task_template, container_spec=container)
    return specs_equal(before.task_template, template) and (scaling or _settings_of(before) != _settings_of(after))


def _settings_of(spec: ServiceSpec) -> tuple[object, ...]:
    return spec.mode, spec.labels, spec.update_config, spec.rollback_config, spec.endpoint_spec or EndpointSpec()


def choose(current: PinnedImage | None, local: PinnedImage | None) -> PinnedImage | None:
    """The pin for a name that no registry has.

    Args:
        current: the service's pin for the same name.
        local: this manager's own build of that name.
    """
    if current is None or local is None:
        return local or current
    if current.images == local.images:
        return current  # a change of any field would replace the tasks
    # An old build that lies on this manager does not replace a newer one from another manager.
    newer = local.exact or local.node_id == current.node_id or local.named_at > current.named_at
    return replace(local, exact=local.exact or current.exact) if newer else current


def is_deployed(spec: ServiceSpec) -> bool:
    """Whether `shoal deploy` has chosen a build for the service."""
    return IMAGE_ID_LABEL in spec.task_template.container_spec.labels


def deployed_builds(services: Iterable[Service]) -> set[str]:
    """The images that `shoal deploy` has pinned for a `build` key, in present and previous specs."""
    builds = set()
    for service in services:
        for spec in filter(None, [service.spec, service.previous_spec]):
            pin, labels = spec.task_template.pinned_image, spec.task_template.container_spec.labels
            if pin is not None and pin.exact and labels.get(IMAGE_ID_LABEL) == pin.id:
                builds.add(pin.id)
    return builds


def was_rolled_back_from(service: Service, build: PinnedImage) -> bool:
    """Whether the service has returned to an older build, and this one is not newer than all that it has had. The
    image's name stands for another of those on each manager that has built one, and none of them is a new build."""
    current, newest = service.spec.task_template.pinned_image, newest_build(service)
    if current is None or newest is None or current.images in (newest.images, build.images):
        return False
    return build.images == newest.images or build.named_at <= newest.named_at
