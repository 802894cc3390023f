"""What a value may choose if another client has stored it with a stack's certificate. Pure.

The managers check a request against the grants of its sender. They cannot see that an administrator's request was made
from a certificate's value, or that any client has read one of its own files because of that value. So:

- Such a value never chooses a local file.
- In an administrator's command, it changes only what every certificate may change, unless the service already has it.
"""

import re
import shlex
from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import Final

from api.rules.access import labelgrants
from api.rules.labels import publishing, runoptions, secretenv
from api.rules.labels.accesscontrol import password_files
from api.rules.labels.references import files_of, find_in_labels, is_version_of
from api.types.labels import MAINTENANCE
from api.types.swarm import ServiceSpec
from api.types.values import ALL_NAMES, Field, ServiceUses, Use, Value
from cli.swarm.deploy.model import IMAGE, STACK, Stack
from cli.swarm.deploy.options import FileOptions
from cli.swarm.deploy.values.checkout import TRACKED_ENV_FILE, TRACKED_VARIABLES
from cli.swarm.deploy.values.fields import has_same_content, read_fields
from cli.swarm.deploy.values.references import NAME, Place, Reference
from cli.swarm.deploy.values.stored import Stored, describe_key

_LABELS: Final = (("services", "labels"), ("services", "deploy", "labels"))
_IMAGE: Final = ("services", "image")
_OTHER_REFERENCE: Final = re.compile(r"\$\{.*\}")
_TAG: Final = re.compile(rb"[\w.-]+")
_PORTS: Final = ("services", "ports")
_HARMLESS: Final[tuple[Place, ...]] = (
    TRACKED_ENV_FILE,
    ("secrets", "content"),
    ("configs", "content"),
    ("name",),
    *(
        ("services", *key.split("."))
        for key in (
            *("environment", "command", "entrypoint", "healthcheck", "working_dir", "user", "restart"),
            *("scale", "deploy.replicas", "deploy.resources.limits", "mem_limit", "cpus", "stop_grace_period"),
        )
    ),
)
_WITHOUT_LOCAL_FILES: Final[tuple[Place, ...]] = (
    ("networks",),
    ("volumes", "name"),
    *(
        ("services", *key.split("."))
        for key in (
            *("labels", "deploy", "image", "ports", "expose", "networks", "network_mode", "hostname", "container_name"),
            *("build.args", "privileged", "cap_add", "cap_drop", "logging", "dns", "extra_hosts", "shm_size"),
            *("ulimits", "sysctls", "tmpfs", "platform", "pull_policy", "read_only", "group_add", "init"),
        )
    ),
)
"""Beside the harmless ones. Any other key counts as a path, so that a new key of Compose opens no gap."""


def list_unconfirmed_flags(stored: Stored, options: FileOptions, *, has_own_files: bool) -> list[str]:
    """Returns the flags for the recorded files and profiles that another client's certificate has chosen, unless the
    command names them itself. They could add privileges, or have an import store any local file.

    `has_own_files`: this client would read the same Compose files without the record.
    """
    layout = stored.layout
    is_named = (
        (options.file or has_own_files)
        and (options.profile or not layout.profiles)
        and (options.env_file or layout.variable_files == [".env"])
    )
    if is_named:
        return []
    flags = [*(("-f", file) for file in layout.files), *(("--profile", profile) for profile in layout.profiles)]
    flags += [("--env-file", file) for file in layout.variable_files if layout.variable_files != [".env"]]
    return [shlex.join(flag) for flag in flags]


def foreign_values(stored: Stored) -> list[Value]:
    """Also those that were unset, because that chooses the file's default."""
    return [value for value in stored.latest.values() if stored.is_foreign(value.certificate)]


def find_local_choices(references: Iterable[Reference], stored: Stored, *, is_complete: bool) -> Iterator[str]:
    """Before Compose reads the project. Yields a text for each refused value. `is_complete`: as in `Sources`."""
    foreign = {value.name: value for value in foreign_values(stored) if value.name}
    if not is_complete:
        yield from (_describe(value, "may be used in an included file that is not local") for value in foreign.values())
    for reference in references:
        is_known = _is_below(reference.place, (*_HARMLESS, *_WITHOUT_LOCAL_FILES)) and reference.place[-1] != NAME
        if reference.name in foreign and not is_known:
            yield _describe(foreign[reference.name], f"could choose a local file in {_describe_place(reference)}")


def find_privilege_choices(
    references: Iterable[Reference],
    stored: Stored,
    stack: Stack,
    uses: Mapping[str, ServiceUses],
    present: Mapping[str, ServiceSpec],
) -> Iterator[str]:
    """For a deployment, after the translation. Yields as `find_local_choices`."""
    if not stored.is_admin:
        return
    foreign = foreign_values(stored)
    variables = {value.name: value for value in foreign if value.name}
    for reference in references:
        value = variables.get(reference.name)
        if value is not None and not _is_harmless(reference, value) and not _is_live(reference, stack, present):
            yield _describe(value, f"chooses {_describe_place(reference)}")
    for service in stack.services:
        spec, live = service.spec, present.get(service.spec.name, ServiceSpec())
        for use in uses[spec.name].fields:
            if needs_grants(use, spec) and not has_same_content(use, stack, spec, live):
                keys = stored.keys_in(use)
                yield from (_describe(value, f"changes {spec.name}") for value in foreign if value.key in keys)
        deferred = uses[spec.name].deferred
        if has_privileges(spec) and not _has_same_texts(spec, live):
            files = {env_file.file for env_file in uses[spec.name].env_files}
            lost = {name for field, name in read_fields(live).keys() - read_fields(spec).keys() if field is Field.ENV}
            for value in foreign:
                is_removed = value.file in files and value.name in lost  # an unset variable has no use
                if is_removed or not {ALL_NAMES, value.name, value.file}.isdisjoint(deferred):
                    yield _describe(value, f"changes {spec.name}")


def _describe(value: Value, effect: str) -> str:
    return f"{describe_key(value.key)} was stored with the certificate {value.certificate}, and {effect}"


def _describe_place(reference: Reference) -> str:
    if reference.place == TRACKED_VARIABLES:
        return "an env file"
    first, *rest = (key for key in reference.place if key != NAME)
    return ".".join(filter(None, (first, reference.service, *rest, reference.entry)))


def _is_below(place: Place, parents: Collection[Place]) -> bool:
    return any(place[:length] in parents for length in range(1, len(place) + 1))


def _is_harmless(reference: Reference, value: Value) -> bool:
    if reference.place in _LABELS:
        return _is_harmless_label(reference.entry)
    if reference.place == _IMAGE:  # a tag, which cannot name another registry or repository
        is_after_colon = ":" in _OTHER_REFERENCE.sub("", reference.before).rpartition("/")[2]
        is_last = "/" not in reference.after and "$" not in reference.after
        return is_after_colon and is_last and _TAG.fullmatch(value.data or b"") is not None
    return _is_below(reference.place, _HARMLESS)


def _is_harmless_label(name: str) -> bool:
    """Shoal's other labels need no grant only on a service without privileges: `shoal.backup.command` runs in it. The
    check of the uses cannot stand in, because a value that only chooses a text, as in `${X:+text}`, has no use.
    Docker's labels are not harmless either, because one of them selects a built image."""
    is_interpreted = name.startswith((labelgrants.NAMESPACE, "com.docker."))
    return labelgrants.is_free(name) and (name == MAINTENANCE or not is_interpreted)


def _is_live(reference: Reference, stack: Stack, present: Mapping[str, ServiceSpec]) -> bool:
    """Whether all services already have what the key gives them. The managers have then checked its sender's grants."""

    def read(spec: ServiceSpec) -> object:
        if reference.place == _PORTS:
            ports = spec.endpoint_spec.ports if spec.endpoint_spec is not None else []
            numbers = sorted((port.published_port, port.target_port, port.on_host) for port in ports)
            return numbers, publishing.values_by_port(spec.labels)
        name = IMAGE if reference.place == _IMAGE else reference.entry
        return spec.labels.get(name), spec.task_template.container_spec.labels.get(name)

    if reference.place not in (*_LABELS, _IMAGE, _PORTS):
        return False
    return all(read(service.spec) == read(present.get(service.spec.name, ServiceSpec())) for service in stack.services)


def needs_grants(use: Use, spec: ServiceSpec) -> bool:
    """Whether a certificate without grants could not change this field."""
    if has_privileges(spec):
        return True
    if use.field in (Field.LABEL, Field.CONTAINER_LABEL):
        return not labelgrants.is_free(use.key)
    if use.field is not Field.SECRET:
        return False
    # The leader itself acts on the credentials of backups and of DNS providers.
    for reference in find_in_labels(spec.labels):
        is_for_tasks = reference.label.startswith(secretenv.PREFIX) or reference in password_files(spec)
        if reference.kind == "secret" and not is_for_tasks and is_version_of(reference.name, use.key):
            return True
    return False


def has_privileges(spec: ServiceSpec) -> bool:
    """Whether its programs reach beyond the stack, so that choosing their variables does too."""
    task, container = spec.task_template, spec.task_template.container_spec
    privileges = container.privileges
    has_host_path = any(
        mount.type == "bind" or (mount.volume_options is not None and mount.volume_options.driver_config is not None)
        for mount in container.mounts
    )
    names = [
        *(mount.source for mount in container.mounts if mount.type == "volume" and mount.source),
        *(name for _, name in files_of(spec)),
        *(network.target for network in task.networks),
    ]
    return bool(
        has_host_path
        or not all(name.startswith(f"{spec.labels.get(STACK)}_") for name in names)
        or container.sysctls
        or runoptions.options_in(spec.labels)
        or container.capability_add
        or (privileges is not None and (privileges.seccomp or privileges.app_armor))
    )


def _has_same_texts(spec: ServiceSpec, live: ServiceSpec) -> bool:
    def read(source: ServiceSpec) -> object:
        container = source.task_template.container_spec
        texts = container.env, container.command, container.args, container.user, container.dir
        return texts, container.healthcheck and container.healthcheck.test, source.labels.get(IMAGE), files_of(source)

    return read(spec) == read(live)
