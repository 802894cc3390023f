"""The normal form of specs, in which they are compared. Pure.

A spec is stored in its user's form. Clients leave a part out, send it empty, send its defaults, or sort a list, and the
docker CLI adds `:latest` to an image's name. Two specs with the same normal form make the same containers.
"""

from msgspec.structs import replace

from api.types.swarm import (
    RESTART_DELAY_NS,
    STOP_GRACE_NS,
    BindOptions,
    ConfigReference,
    ContainerSpec,
    DNSConfig,
    HealthCheck,
    Mount,
    Placement,
    Privileges,
    ResourceRequirements,
    Resources,
    RestartPolicy,
    SecretReference,
    ServiceSpec,
    TaskSpec,
    TmpfsOptions,
    VolumeOptions,
)


def normal_service(spec: ServiceSpec) -> ServiceSpec:
    """Unlike the form of its tasks, it keeps a restart delay of 5 s. That makes the same containers as no delay, but
    only a service without a delay restarts a task at once."""
    task = normal_task(spec.task_template)
    delay = (spec.task_template.restart_policy or RestartPolicy()).delay
    policy = replace(task.restart_policy or RestartPolicy(), delay=delay)
    return replace(spec, task_template=replace(task, restart_policy=policy))


def normal_task(task: TaskSpec) -> TaskSpec:
    """Every optional part is present, and every default is left out."""
    resources = task.resources or ResourceRequirements()
    policy = task.restart_policy or RestartPolicy()
    return replace(
        task,
        container_spec=_normalize_container(task.container_spec),
        resources=replace(
            resources, limits=resources.limits or Resources(), reservations=resources.reservations or Resources()
        ),
        restart_policy=replace(
            policy,
            delay=None if policy.delay == RESTART_DELAY_NS else policy.delay,
            max_attempts=policy.max_attempts or 0,
        ),
        placement=task.placement or Placement(),
    )


def without_file_ids(task: TaskSpec) -> TaskSpec:
    """For a comparison with a plan, which cannot know the IDs of new secrets and configs. Their names have versions."""
    container = task.container_spec
    secrets = [replace(secret, secret_id="") for secret in container.secrets]
    configs = [replace(config, config_id="") for config in container.configs]
    return replace(task, container_spec=replace(container, secrets=secrets, configs=configs))


def normal_image(image: str) -> str:
    """Without the default registry and the default tag."""
    for registry in ("docker.io/", "index.docker.io/"):
        # In docker.io/example.com/app, the rest would name another registry.
        rest = image.removeprefix(registry)
        if rest != image and not _names_registry(rest):
            image = rest
    if image.count("/") == 1:
        image = image.removeprefix("library/")
    return image.removesuffix(":latest")


def _names_registry(image: str) -> bool:
    first, slash, _ = image.partition("/")
    return bool(slash) and ("." in first or ":" in first or first == "localhost")


def _normalize_container(container: ContainerSpec) -> ContainerSpec:
    grace = container.stop_grace_period
    return replace(
        container,
        image=normal_image(container.image),
        # The last value of a variable counts, and the sort keeps the order of equal names.
        env=sorted(container.env, key=lambda variable: variable.partition("=")[0]),
        mounts=sorted(map(_normalize_mount, container.mounts), key=lambda mount: mount.target),
        secrets=sorted(container.secrets, key=_file_name),
        configs=sorted(container.configs, key=_file_name),
        ulimits=sorted(container.ulimits, key=lambda limit: limit.name),
        stop_grace_period=None if grace == STOP_GRACE_NS else grace,
        healthcheck=container.healthcheck or HealthCheck(),
        dns_config=container.dns_config or DNSConfig(),
        privileges=container.privileges or Privileges(),
    )


def _file_name(reference: SecretReference | ConfigReference) -> str:
    return reference.file.name if reference.file is not None else ""


def _normalize_mount(mount: Mount) -> Mount:
    """Clients of later versions are not shown the consistency, and are shown the propagation in any case."""
    bind = mount.bind_options
    if bind is not None and bind.propagation == "rprivate":
        bind = replace(bind, propagation="")
    return replace(
        mount,
        consistency="",
        bind_options=None if bind == BindOptions() else bind,
        volume_options=None if mount.volume_options == VolumeOptions() else mount.volume_options,
        tmpfs_options=None if mount.tmpfs_options == TmpfsOptions() else mount.tmpfs_options,
    )
