"""The secrets that the labels `shoal.env.*` name. Pure."""

from api.rules.labels import secretenv
from api.types.labels import STACK_LABEL
from api.types.secret import Config, Secret
from api.types.swarm import ServiceSpec
from manager.store.view import View


def secrets_of(view: View, spec: ServiceSpec) -> dict[str, Secret | Config | None]:
    """By variable; None for a missing one. A stack's own secret comes first."""
    stack = spec.labels.get(STACK_LABEL)
    return {
        name: (view.dependency_named("secret", f"{stack}_{wanted}") if stack else None)
        or view.dependency_named("secret", wanted)
        for name, wanted in sorted(secretenv.secrets_by_variable(spec.labels).items())
    }
