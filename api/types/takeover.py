"""What the leader needs to give the verdict of a deployment whose client has gone (docs/design/deployments.md)."""

from __future__ import annotations

from api.types.base import Spec
from api.types.swarm import ServiceSpec


class VerdictOptions(Spec, frozen=True, kw_only=True):
    """The flags of the command. Only a client that waits for the verdict sends them."""

    atomic: bool = False
    timeout_s: int = 0


class Restoration(Spec, frozen=True, kw_only=True):
    """What was known when the deployment failed. A restoration that is interrupted continues from this."""

    returning: list[str] | None = None
    """The services that go back without `--atomic`, beside those that the managers have rolled back."""
    left_starting: list[str] = []
    """Those with data whose new task may be migrating it, and so must not be stopped."""
    serving: list[str] = []
    """Those of which a new task ran, also if the managers were still watching their update."""
    ready: list[str] = []
    """Those whose tasks ran as planned."""


class PendingVerdict(Spec, frozen=True, kw_only=True):
    """Stored with a revision until it has a result. The managers read all specs and states in it from the store. For a
    stack's certificate, they store none unless that could itself deploy those specs."""

    options: VerdictOptions
    allows_closed_ports: bool = False
    """This and the next two are as in `StackLock`."""
    ignores_majority: bool = False
    accepting: list[str] = []
    since: int = 0
    """The start of this deployment, or of the interrupted one that it continues."""
    selected: list[str] = []
    """The services that it waits for, also those that it does not change."""
    changed: list[str] = []
    """Those that it or that interrupted deployment was to create, update or remove."""
    before: list[ServiceSpec] = []
    """The specs that these had, in the form of a revision."""
    promoted: list[ServiceSpec] = []
    """For those of them whose canary was waiting, the specs of their other tasks."""
    found: dict[str, str] = {}
    """By service, the `version_digest` at the start of this deployment."""
    missing_slots: dict[str, list[int]] = {}
    """By service, those that had no running task."""
    listening: list[str] = []
    """The services whose tasks had opened a port."""
    restoration: Restoration | None = None
    certificate: str = ""
    """The client's, if that is a stack's."""
    error: str = ""
    """Why the leader's last attempt to check the deployment has failed."""

    @property
    def restorable(self) -> list[ServiceSpec]:
        return [*self.before, *self.promoted]


class Takeover(Spec, frozen=True, kw_only=True):
    """The input of the program that gives the verdict."""

    stack: str
    revision: int
    token: str
    """Of the lock that the leader has taken for it."""
    age_s: float
    """Since the revision began."""
    pending: PendingVerdict
