"""Which restart policies there are. Pure; `lifecycle/restarts.py` carries them out."""

from api.errors import InvalidArgument
from api.types.container import RestartPolicy

POLICIES = ("", "no", "always", "unless-stopped", "on-failure")


def check_policy(policy: RestartPolicy) -> None:
    """Raises InvalidArgument for an impossible policy."""
    if policy.name not in POLICIES:
        raise InvalidArgument(
            f"invalid restart policy: unknown policy '{policy.name}'; "
            "use one of 'no', 'always', 'on-failure', or 'unless-stopped'",
            legacy_message=f"invalid restart policy '{policy.name}'",
        )
    if policy.name != "on-failure" and policy.maximum_retry_count != 0:
        negative = " and cannot be negative" if policy.maximum_retry_count < 0 else ""
        raise InvalidArgument(
            f"invalid restart policy: maximum retry count can only be used with 'on-failure'{negative}",
            legacy_message=f"maximum retry count cannot be used with restart policy '{policy.name or 'no'}'",
        )
    if policy.maximum_retry_count < 0:
        negative = "maximum retry count cannot be negative"
        raise InvalidArgument(f"invalid restart policy: {negative}", legacy_message=negative)
