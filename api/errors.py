"""Errors are kinds. Every error between packages is exactly one of these kinds; only `api.server.errormap` knows HTTP
statuses, and only `api.rpc` knows gRPC codes. Users read the message: it names the field or object."""

from base import diskerrors

KIND_HEADER = "Shoal-Error"
"""In an error response: the name of its kind. Several kinds share a status."""


class ShoalError(Exception):
    """Base of all error kinds.

    `legacy_message`: the text for clients of API 1.24, if Docker's words have changed since.
    """

    def __init__(self, message: str, *, legacy_message: str = "") -> None:
        super().__init__(message)
        self._message = message
        self.legacy_message = legacy_message

    @property
    def message(self) -> str:
        """The text for users. If the cause is a full or failing disk, the text names the disk."""
        return diskerrors.explain_message(self._message, self.__cause__ or self.__context__)

    def reword(self, message: str, *, legacy_message: str = "") -> ShoalError:
        """An error of the same kind, for a caller that adds what it was doing."""
        return type(self)(message, legacy_message=legacy_message)


class NotFound(ShoalError):
    """The named object does not exist."""


class InvalidArgument(ShoalError):
    """The request is malformed, or a field has an impossible value."""


class Conflict(ShoalError):
    """The request contradicts the object's present state (name in use, still running, already exists)."""


class NotModified(ShoalError):
    """The object is already in the wanted state."""


class Forbidden(ShoalError):
    """Understood, and not allowed (predefined network, swarm scope)."""


class Unauthorized(ShoalError):
    """Credentials are missing or wrong."""


class Unavailable(ShoalError):
    """Possible in principle, but not now: no leader, no quorum."""


class Upstream(ShoalError):
    """Another party's server (a registry, an address from the user) failed, refused, or can't be reached."""


class NotInSwarm(ShoalError):
    """A swarm request reached a node that is no manager, or a join reached a node already in a swarm (406 at v1.24)."""


class OutOfSequence(ShoalError):
    """An update named an outdated version."""


class NotSupported(ShoalError):
    """A documented feature missing here; the message says why (docs/reference/differences.md)."""


class Cancelled(ShoalError):
    """The client went away before the work was done."""


class Internal(ShoalError):
    """Something of ours is broken; the log has the stack."""


KINDS: tuple[type[ShoalError], ...] = (
    NotFound,
    InvalidArgument,
    Conflict,
    NotModified,
    Forbidden,
    Unauthorized,
    Unavailable,
    Upstream,
    NotInSwarm,
    OutOfSequence,
    NotSupported,
    Cancelled,
    Internal,
)


def kind_of(error: BaseException) -> type[ShoalError]:
    return next((kind for kind in KINDS if isinstance(error, kind)), Internal)
