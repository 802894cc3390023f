"""The label `shoal.exclusive`: no task of a slot starts while an earlier one may still run. Pure."""

from api.errors import InvalidArgument
from api.types.lease import EXCLUSIVE
from api.types.swarm import ServiceSpec


def check(spec: ServiceSpec) -> None:
    """Raises InvalidArgument."""
    text = spec.labels.get(EXCLUSIVE, "false")
    if text not in ("true", "false"):
        raise InvalidArgument(f"label {EXCLUSIVE}: {text!r} is neither true nor false")
    if text == "false":
        return
    if spec.mode.on_each_node or spec.mode.is_job:
        raise InvalidArgument(f"label {EXCLUSIVE} works only for replicated services, not in mode {spec.mode.name}")
    if any(
        config is not None and config.order == "start-first" for config in (spec.update_config, spec.rollback_config)
    ):
        raise InvalidArgument(f"label {EXCLUSIVE}: the order start-first runs two tasks at once. Use stop-first")
