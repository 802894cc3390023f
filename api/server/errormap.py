"""The HTTP statuses of error kinds, known only here. They depend on the API version: 1.24 says 406 in place of 503 in
later documents, and its sections list only 500 for requests that can't be served now (v1.24 sections 3.7 to 3.10)."""

from api import errors
from api.types.since import Version

_STATUS: dict[type[errors.ShoalError], int] = {
    errors.NotFound: 404,
    errors.InvalidArgument: 400,
    errors.Conflict: 409,
    errors.NotModified: 304,
    errors.Forbidden: 403,
    errors.Unauthorized: 401,
    errors.Unavailable: 503,
    errors.Upstream: 500,
    errors.NotInSwarm: 503,
    errors.OutOfSequence: 500,
    errors.NotSupported: 501,
    errors.Cancelled: 499,
    errors.Internal: 500,
}


def status_of(error: BaseException, version: Version) -> int:
    """The status for an error; 500 for anything else than our kinds."""
    if isinstance(error, errors.NotInSwarm) and version < (1, 25):
        return 406
    if isinstance(error, errors.Unavailable) and version < (1, 25):
        return 500
    return next((status for kind, status in _STATUS.items() if isinstance(error, kind)), 500)


def words_of(error: errors.ShoalError, version: Version) -> str:
    """The text for the client."""
    return error.legacy_message if error.legacy_message and version < (1, 25) else error.message
