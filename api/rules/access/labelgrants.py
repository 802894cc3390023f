"""Which labels a stack's certificate may set without a grant. Managers and clients ask the same rule. Pure."""

import re
from typing import Final

from api.rules.labels.references import VERSION_OF
from api.types.labels import COMPOSE_PROJECT_LABEL, STACK_LABEL

NAMESPACE: Final = "shoal."
RESERVED: Final = (NAMESPACE, "io.shoal.", "k3d.", "com.docker.swarm.")
FREE: Final = frozenset(
    "assets backup backup.check backup.command backup.timezone backup.zone canary disposable dns "  # noqa: SIM905
    "drain-timeout exclusive mesh min-available port-check promote publish. rebalance scale schedule schedule.missed "
    "schedule.overlap schedule.timezone schedule.zone share-volumes stop-delay volumes volumes.keep-old "
    "volumes.max-freeze volumes.standby run.shm-size run.memory-swap run.group-add "
    "http.allow http.body-limit http.compress http.forward-auth-headers http.header. http.log http.maintenance "
    "http.path http.port http.preflight http.priority http.protocol http.rate-limit http.redirect http.sticky "
    "http.strip-prefix".split()
)
"""Without `shoal.`. They affect only their own service, or a host name that is granted with all its routes. A rename
needs the priority to keep its site up."""
NAMING: Final = frozenset(
    "after backup.secret env. http.basic-auth http.forward-auth http.host http.maintenance-page http.tls".split()  # noqa: SIM905
)
"""Their values name objects or hosts, which the managers check."""
_FAMILIES: Final = ("env.", "http.header.", "publish.")
OTHER_PROXIES: Final = ("traefik", "caddy")
"""They route any host name to the service that has their labels."""


def key_of(name: str) -> str:
    """As in the tables. The options of a further route are those of the main route."""
    key = re.sub(r"^http\.route\.[^.]+\.", "http.", name.removeprefix(NAMESPACE))
    return next((family for family in _FAMILIES if key.startswith(family)), key)


def is_plain(name: str) -> bool:
    """Whether a label means nothing to the swarm and to other proxies, on any kind of object."""
    is_ownership = name in (STACK_LABEL, COMPOSE_PROJECT_LABEL, VERSION_OF)
    return not (is_ownership or name.startswith(RESERVED) or name.lower().startswith(OTHER_PROXIES))


def is_free(name: str) -> bool:
    """Whether a service may have the label with any value."""
    return is_plain(name) or key_of(name) in FREE
