"""Which tasks get a service's registry login. Pure."""

import re

from msgspec.structs import replace

from api.errors import InvalidArgument
from api.types.auth import decode_auth
from api.types.objects import GivenLogin, Service
from api.types.swarm import ContainerSpec, TaskSpec
from manager.spec.updatestatus import has_turned_back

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
    return replace(
        after,
        registry_auth=auth or before.registry_auth,
        logins=dict(list(logins.items())[-LOGINS_MAX:]),
        given_logins=_given_logins(before, after.spec.task_template.container_spec.image, auth),
    )


def _given_logins(before: Service, image: str, auth: str) -> list[GivenLogin]:
    """The last two logins of each of the last repositories. So tokens that a pipeline renews for one repository do not
    displace the only login of another."""
    if not auth:
        return before.given_logins
    given, template = list(before.given_logins), before.spec.task_template
    present = GivenLogin(image=template.container_spec.image, auth=login_for(before, template))
    if present.auth and not _of_repository(given, present.image):  # it came with the creation, or with another image
        given.append(present)
    own = _of_repository(given, image)
    others = [login for login in given if login not in own]
    repositories = list(dict.fromkeys(_repository_of(login.image) for login in reversed(others)))[: LOGINS_MAX - 1]
    return [
        *(login for login in others if _repository_of(login.image) in repositories),
        *[login for login in own if login.auth != auth][-1:],
        GivenLogin(image=image, auth=auth),
    ]


def earlier_login_for(service: Service, template: TaskSpec) -> str:
    """What a node tries after `login_for` is refused: the last other login that was given for the image's repository.
    The newest login comes first, because earlier tokens may have expired. An update that brings a login gets no other
    one, so that a wrong login is noticed."""
    image, given = template.container_spec.image, service.given_logins
    if not given or (given[-1].image == image and not has_turned_back(service, 0)):
        return ""
    newest = login_for(service, template)
    return next((login.auth for login in reversed(_of_repository(given, image)) if login.auth != newest), "")


def _of_repository(given: list[GivenLogin], image: str) -> list[GivenLogin]:
    return [login for login in given if _repository_of(login.image) == _repository_of(image)]


def _repository_of(image: str) -> str:
    return re.sub(r"(:[^/@]*)?(@.*)?$", "", image, count=1)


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
