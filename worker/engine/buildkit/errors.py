"""Errors in the form that buildx reads: a google.rpc.Status with the lines of the Dockerfile that caused the error."""

import base64
import json

import grpc

from api import errors
from api.types.build import BuildFailed
from worker.engine.buildkit.messages import Any, SourceInfo, Status

_SOURCE = "github.com/moby/buildkit/errdefs.Source+json"


class Failed(Exception):
    """Ends a call with a status. The status is our own, or comes from the client."""

    def __init__(self, status: Status) -> None:
        super().__init__(status.message)
        self.status = status


def to_status(error: errors.ShoalError, source: SourceInfo | None = None) -> Status:
    """The status for an error. `source`: the Dockerfile.

    The code is UNKNOWN unless the build was cancelled: clients print any other code before the message, several times
    if the error passes through several calls.
    """
    cancelled = isinstance(error, errors.Cancelled) or isinstance(error.__cause__, errors.Cancelled)
    code = grpc.StatusCode.CANCELLED if cancelled else grpc.StatusCode.UNKNOWN
    details = []
    if source is not None and isinstance(error, BuildFailed) and error.first:
        where = {
            "info": {"filename": source.filename, "data": base64.b64encode(source.data).decode()},
            "ranges": [{"start": {"line": error.first}, "end": {"line": error.last}}],
        }
        details.append(Any(type_url=_SOURCE, value=json.dumps(where).encode()))
    return Status(code=code.value[0], message=error.message, details=details)


def code_of(status: Status) -> grpc.StatusCode:
    return next((code for code in grpc.StatusCode if code.value[0] == status.code), grpc.StatusCode.UNKNOWN)
