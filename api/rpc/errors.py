"""Errors across the wire: a gRPC status for foreign clients, our own kind and message in its details, and the code of
`codes.py` in the trailing metadata."""

import grpc
import msgspec

from api import errors
from api.rpc import codes
from base import decoding

CODE_KEY = "shoal-error-bin"
"""Its value is the code and the details, in MessagePack. The code is empty for an error without one."""

_WIRE: dict[type[errors.ShoalError], tuple[str, grpc.StatusCode]] = {
    errors.NotFound: ("NotFound", grpc.StatusCode.NOT_FOUND),
    errors.InvalidArgument: ("InvalidArgument", grpc.StatusCode.INVALID_ARGUMENT),
    errors.Conflict: ("Conflict", grpc.StatusCode.ALREADY_EXISTS),
    errors.NotModified: ("NotModified", grpc.StatusCode.ALREADY_EXISTS),
    errors.Forbidden: ("Forbidden", grpc.StatusCode.PERMISSION_DENIED),
    errors.Unauthorized: ("Unauthorized", grpc.StatusCode.UNAUTHENTICATED),
    errors.Unavailable: ("Unavailable", grpc.StatusCode.UNAVAILABLE),
    errors.Upstream: ("Upstream", grpc.StatusCode.UNKNOWN),
    errors.NotInSwarm: ("NotInSwarm", grpc.StatusCode.FAILED_PRECONDITION),
    errors.OutOfSequence: ("OutOfSequence", grpc.StatusCode.ABORTED),
    errors.NotSupported: ("NotSupported", grpc.StatusCode.UNIMPLEMENTED),
    errors.Cancelled: ("Cancelled", grpc.StatusCode.CANCELLED),
    errors.Internal: ("Internal", grpc.StatusCode.INTERNAL),
}
"""The wire name and status of each kind. Nodes of other releases use these names, so a name stays when its class is
renamed."""


class NoResponse(errors.Unavailable):
    """The other side can't be reached, or did not answer in time. If the other side answers that a third party is
    silent, the error is a plain `Unavailable`."""


_KINDS = {name: kind for kind, (name, _) in _WIRE.items()}


def to_status(error: errors.ShoalError) -> tuple[grpc.StatusCode, str]:
    """The status and details a server answers with."""
    name, status = _WIRE[errors.kind_of(error)]
    return status, f"{name}: {error.message}"


def to_metadata(error: errors.ShoalError) -> tuple[tuple[str, bytes], ...]:
    """The trailing metadata a server answers with."""
    code = (error.CODE, error.details) if isinstance(error, codes.CodedError) else ("", {})
    return ((CODE_KEY, msgspec.msgpack.encode(code)),)


def _with_code(error: errors.ShoalError, encoded: bytes | None) -> errors.ShoalError:
    if encoded is None:  # from a node of release 0.10.0
        return codes.recognize(error)
    code, details = decoding.from_msgpack(encoded, tuple[str, dict[str, str]])
    # A later release may send a code that this one lacks. The kind still holds.
    return codes.BY_CODE[code](**details) if code in codes.BY_CODE else error


def from_details(details: str) -> errors.ShoalError | None:
    """The error behind the details of `to_status`; None for other text."""
    name, _, message = details.partition(": ")
    return _KINDS[name](message) if name in _KINDS else None


def from_rpc(error: grpc.aio.AioRpcError) -> errors.ShoalError:
    """The error kind a client raises for a failed call. A transport failure is `NoResponse`."""
    if (known := from_details(error.details() or "")) is not None:
        return _with_code(known, dict(tuple(error.trailing_metadata() or ())).get(CODE_KEY))
    if error.code() == grpc.StatusCode.CANCELLED:
        return errors.Cancelled("the call was cancelled")
    if error.code() == grpc.StatusCode.DEADLINE_EXCEEDED:
        return NoResponse("the node did not respond in time")
    # Without our own kind, INTERNAL is gRPC's word for a stream broken during a message.
    if error.code() in (grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.INTERNAL):
        return NoResponse(f"the node is unreachable: {error.details()}")
    if error.code() == grpc.StatusCode.UNIMPLEMENTED:
        return errors.NotSupported("the manager's release does not support this request: upgrade all managers first")
    return errors.Internal(f"{error.code()}: {error.details()}")
