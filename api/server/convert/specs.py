"""Specs of services and tasks in the shape of API 1.25 and later; `views` has the shape of 1.24. Pure.

Invariant: a spec read here and sent back unchanged is the same spec. Fields left out by the user stay out, unless
Docker writes a word for them.
"""

from collections.abc import Iterable

import msgspec

from api.server.convert.meta import to_stored_form
from api.types.base import fields_of
from api.types.swarm import (
    MONITOR_NS,
    RESTART_DELAY_NS,
    STOP_GRACE_NS,
    EndpointSpec,
    Mount,
    PortConfig,
    ServiceSpec,
    TaskSpec,
    UpdateConfig,
)
from api.types.swarm_views import SpecBody

_PRIVILEGES = {"CredentialSpec": None, "SELinuxContext": None, "NoNewPrivileges": False}


def service_spec(spec: ServiceSpec, *, defaults: bool = False) -> SpecBody:
    """`defaults`: also the defaults in force for fields left out."""
    body = to_stored_form(spec)
    body.setdefault("Labels", {})
    body["TaskTemplate"] = task_spec(spec.task_template) | {"Runtime": "container"}
    if spec.endpoint_spec is not None:
        body["EndpointSpec"] = endpoint_spec(spec.endpoint_spec)
    for name, config in (("UpdateConfig", spec.update_config), ("RollbackConfig", spec.rollback_config)):
        if config is not None:
            body[name] = _update_config(config)
    return _with_defaults(body) if defaults else body


def _with_defaults(body: SpecBody) -> SpecBody:
    template = body["TaskTemplate"]
    template["ContainerSpec"] = {"StopGracePeriod": STOP_GRACE_NS, "DNSConfig": {}} | template["ContainerSpec"]
    policy = {"Condition": "any", "Delay": RESTART_DELAY_NS, "MaxAttempts": 0}
    template["RestartPolicy"] = policy | template.get("RestartPolicy", {})
    for part in ("Resources", "Placement"):
        template.setdefault(part, {})
    rules = _update_config(UpdateConfig(parallelism=1)) | {"Monitor": MONITOR_NS}
    for name in ("UpdateConfig", "RollbackConfig"):
        body[name] = rules | body.get(name, {})
    return body


def task_spec(spec: TaskSpec) -> SpecBody:
    body = to_stored_form(spec)
    body.pop("PinnedImage", None)
    container = body.setdefault("ContainerSpec", {})
    container["Isolation"] = "default"
    if spec.container_spec.privileges is not None:
        container["Privileges"] = _PRIVILEGES | container["Privileges"]
    if spec.container_spec.ulimits:
        container["Ulimits"] = [
            _explicit_fields(ulimit, ("name", "hard", "soft")) for ulimit in spec.container_spec.ulimits
        ]
    if spec.container_spec.mounts:
        container["Mounts"] = [_convert_mount(mount) for mount in spec.container_spec.mounts]
    if spec.restart_policy is not None:
        body["RestartPolicy"] = {"Condition": "any", "MaxAttempts": 0} | body["RestartPolicy"]
    body.setdefault("ForceUpdate", 0)
    return body


def _convert_mount(mount: Mount) -> SpecBody:
    body: SpecBody = {"Type": mount.type, **to_stored_form(mount)}
    body.pop("Consistency", None)
    if mount.bind_options is not None:
        body["BindOptions"] = {"Propagation": "rprivate"} | body["BindOptions"]
    return body


def _update_config(config: UpdateConfig) -> SpecBody:
    words = ("parallelism", "failure_action", "max_failure_ratio", "order")
    body = to_stored_form(config) | _explicit_fields(config, words)
    if config.max_failure_ratio % 1 == 0:  # 0, not 0.0: text is compared, too
        body["MaxFailureRatio"] = int(config.max_failure_ratio)
    return body


def endpoint_spec(spec: EndpointSpec) -> SpecBody:
    body: SpecBody = {"Mode": spec.mode}
    if spec.ports:
        body["Ports"] = [port_config(port) for port in spec.ports]
    return body


def port_config(port: PortConfig) -> SpecBody:
    return to_stored_form(port) | _explicit_fields(port, ("protocol", "publish_mode"))


def _explicit_fields(spec: msgspec.Struct, names: Iterable[str]) -> SpecBody:
    """These fields, also with their defaults."""
    keys = {field.name: field.encode_name for field in fields_of(type(spec))}
    return {keys[name]: getattr(spec, name) for name in names}
