"""Which tasks get a service's registry login. Pure."""

from __future__ import annotations

from msgspec.structs import replace

from api.errors import InvalidArgument
from api.types.auth import decode_auth
from api.types.objects import Service
from api.types.swarm import ContainerSpec, TaskSpec

LOGINS_MAX = 3
_DOCKER_HUB = ("docker.io", "index.docker.io", "registry-1.docker.io")


def with_login(before: Service, after: Service, auth: str) -> Service:
    """`after` with the login of its request, and those that it has for other registries."""
    logins = dict(before.logins)
    if before.registry_auth and not logins:
        logins[registry_of(before.spec.task_template.container_spec)] = before.registry_auth
    if auth:
        registry = registry_of(after.spec.task_template.container_spec)
        logins.pop(registry, None)  # the newest goes last
        logins[registry] = auth
    return replace(after, registry_auth=auth or before.registry_auth, logins=dict(list(logins.items())[-LOGINS_MAX:]))


def login_for(service: Service, template: TaskSpec) -> str:
    """Never that of another registry, as after a rollback, because a node would send the password there."""
    if not service.logins:
        return service.registry_auth
    registry = registry_of(template.container_spec)
    # Release 0.4.0 did not record the registry, so its login is stored under that of the image at that time.
    given_for_it = (auth for auth in reversed(service.logins.values()) if _server_of(auth) == registry)
    return service.logins.get(registry) or next(given_for_it, "")


def _server_of(auth: str) -> str:
    """The registry that the login itself names; empty if it names none."""
    try:
        login = decode_auth(auth)
    except InvalidArgument:
        return ""
    address = login.serveraddress if login is not None else ""
    host = address.removeprefix("https://").removeprefix("http://").partition("/")[0]
    return _DOCKER_HUB[0] if host in _DOCKER_HUB else host


def registry_of(container: ContainerSpec) -> str:
    first, slash, _ = container.image.partition("/")
    is_host = "." in first or ":" in first or first == "localhost" or first != first.lower()
    return first if slash and is_host and first not in _DOCKER_HUB else _DOCKER_HUB[0]
