"""`docker build --check`: warnings about a Dockerfile, in the form that buildx reads. Pure."""

from __future__ import annotations

import base64
import json

from api.errors import InvalidArgument
from api.types.build import BuildFailed, BuildRequest
from base.text import decoded
from worker.engine.builder.dockerfile.lint import checks_of, lint
from worker.engine.builder.dockerfile.parser import BadLine, parse
from worker.engine.builder.dockerfile.stages import plan
from worker.engine.buildkit.messages import SourceInfo

_VERSION = b"1.0.0"


def check(source: SourceInfo, request: BuildRequest) -> dict[str, bytes]:
    """The warnings as metadata of a result. Raises BuildFailed for an invalid Dockerfile."""
    try:
        parsed = parse(decoded(source.data, comment=b"#"))
        checks = checks_of(parsed, request.build_args)
        stages = plan(parsed, request.target, request.labels).stages
        findings = [found for found in lint(parsed, stages) if checks.wants(found.rule)]
    except BadLine as error:
        raise BuildFailed(error.message, error.line, error.last) from error
    except ValueError as error:
        raise InvalidArgument(f"{source.filename}: {error}") from None
    warnings = []
    for found in findings:
        at = {"line": found.line}
        where = {"sourceIndex": 0, "ranges": [{"start": at, "end": at}]}
        warnings.append({"ruleName": found.rule, "url": found.url, "detail": found.text, "location": where})
    sources = [{"filename": source.filename, "data": base64.b64encode(source.data).decode()}]
    return {
        "result.json": json.dumps({"warnings": warnings, "sources": sources}, indent=2).encode(),
        "result.txt": "".join(f"{found.short}\n" for found in findings).encode(),
        "result.statuscode": b"1" if findings else b"0",
        "version": _VERSION,
    }
