"""Logging in to a registry: checks credentials, and gets a token in their place if the registry offers any (POST
/auth)."""

from api.errors import InvalidArgument, ShoalError, Unauthorized, Upstream
from api.types.auth import AuthConfig
from worker.engine.images import reference as references
from worker.engine.images.reference import DEFAULT_DOMAIN, Reference
from worker.engine.registry.client import Repository
from worker.engine.registry.config import RegistryConfig
from worker.engine.registry.endpoints import list_endpoints
from worker.engine.registry.responses import RegistryError

_HUB_NAMES = ("", "docker.io", "index.docker.io", "registry-1.docker.io")


def registry_of(server: str) -> str:
    """The registry behind a server address (`https://index.docker.io/v1/`, `host:5000`).

    Raises InvalidArgument naming the address.
    """
    host = server.removeprefix("https://").removeprefix("http://").partition("/")[0]
    if host in _HUB_NAMES:
        return DEFAULT_DOMAIN
    try:
        references.parse(f"{host}/x" if "." in host or ":" in host else f"{host}:443/x")
    except InvalidArgument:
        raise InvalidArgument(f"invalid serveraddress: {server!r}") from None
    return host


async def log_in(auth: AuthConfig, config: RegistryConfig) -> str:
    """Try the credentials; returns an identity token, or "" when the registry gives none.

    Raises: Unauthorized for wrong credentials, Upstream when the registry can't be reached, InvalidArgument.
    """
    domain = registry_of(auth.serveraddress)
    refused: ShoalError = Upstream(f"no registry at {domain}")
    for endpoint in await list_endpoints(Reference(domain, ""), config):
        if endpoint.mirror:
            continue
        try:
            async with Repository(endpoint, "", auth, config) as session:
                await session.check()
                return session.authorization.identity_token
        except RegistryError as error:
            if error.status in (401, 403):
                words = error.message or "incorrect username or password"
                raise Unauthorized(f'Get "{endpoint.base}/v2/": {words}') from error
            refused = error
        except Upstream as error:
            refused = error
    raise refused
