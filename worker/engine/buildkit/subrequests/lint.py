"""`docker build --check`: warnings about a Dockerfile, in the form that buildx reads. Pure."""

import base64
import json

from api.errors import InvalidArgument
from api.types.build import BuildFailed, BuildRequest
from base.text import decode_text_file
from worker.engine.builder.dockerfile.arguments import automatic_arguments
from worker.engine.builder.dockerfile.budget import Budget
from worker.engine.builder.dockerfile.lint import checks_of, invalid_defaults, lint, shell_forms
from worker.engine.builder.dockerfile.parser import BadLine, parse
from worker.engine.builder.dockerfile.stages import plan
from worker.engine.buildkit.messages import SourceInfo
from worker.engine.images.platforms import HOST

_VERSION = b"1.0.0"


def check(source: SourceInfo, request: BuildRequest) -> dict[str, bytes]:
    """The warnings as metadata of a result. Raises BuildFailed for an invalid Dockerfile."""
    try:
        parsed = parse(decode_text_file(source.data, comment=b"#"))
        checks = checks_of(parsed, request.build_args)
        todo = plan(parsed, request.target, request.labels)
        defaults = invalid_defaults(todo, automatic_arguments(HOST, HOST, todo.stages[-1].name), Budget())
        findings = checks.filter_findings([*lint(parsed, todo.stages), *shell_forms(todo), *defaults])
    except BadLine as error:
        raise BuildFailed(error.message, error.line, error.last) from error
    except ValueError as error:
        raise InvalidArgument(f"{source.filename}: {error}") from None
    warnings = []
    for warning in findings:
        at = {"line": warning.line}
        where = {"sourceIndex": 0, "ranges": [{"start": at, "end": at}]}
        warnings.append({"ruleName": warning.rule, "url": warning.url, "detail": warning.text, "location": where})
    sources = [{"filename": source.filename, "data": base64.b64encode(source.data).decode()}]
    return {
        "result.json": json.dumps({"warnings": warnings, "sources": sources}, indent=2).encode(),
        "result.txt": "".join(f"{warning.short}\n" for warning in findings).encode(),
        "result.statuscode": b"1" if any(finding.is_violation for finding in findings) else b"0",
        "version": _VERSION,
    }
