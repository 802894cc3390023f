"""`docker build --call=outline` and `--call=targets`: what a Dockerfile offers, in the form that buildx reads. Pure."""

import base64
import json
from collections.abc import Sequence
from typing import Any

from msgspec.structs import replace

from api.errors import InvalidArgument
from api.types.build import BuildFailed, BuildRequest
from base.text import decode_text_file
from worker.engine.builder.dockerfile.arguments import BuildArguments, automatic_arguments
from worker.engine.builder.dockerfile.dependencies import stages_for
from worker.engine.builder.dockerfile.evaluate import State, evaluate
from worker.engine.builder.dockerfile.mountflags import parse_mounts
from worker.engine.builder.dockerfile.parser import BadLine, Instruction, parse
from worker.engine.builder.dockerfile.stages import Plan, plan
from worker.engine.builder.stagegraph import declare_arguments
from worker.engine.buildkit.messages import SourceInfo
from worker.engine.images.config import default_settings
from worker.engine.images.platforms import HOST

_VERSION = b"1.0.0"
_COLUMN_MAX = 200
"""One long value must not pad all other rows."""
Entry = dict[str, Any]


def list_targets(source: SourceInfo, request: BuildRequest) -> dict[str, bytes]:
    """All stages that can be built. Raises BuildFailed for an invalid Dockerfile."""
    todo = _read_stages(source)
    targets: list[Entry] = []
    for stage in todo.stages:
        start = stage.start
        about = {
            "name": stage.name,
            "default": stage is todo.stages[-1],
            "description": _parse_descriptions(start).get(stage.name, ""),
            "base": start.args[0],
            "platform": start.flags.get("platform", ""),
        }
        targets.append({**_omit_empty(about), "location": _location_of(start)})
    rows = [
        (
            " ".join(filter(None, [target.get("name", ""), "(default)" if "default" in target else ""])),
            target.get("description", ""),
        )
        for target in targets
    ]
    return _build_response({"targets": targets}, source, _format_table(("TARGET", "DESCRIPTION"), rows))


def build_outline(source: SourceInfo, request: BuildRequest) -> dict[str, bytes]:
    """The build arguments, secrets and ssh agents that the target takes. Raises the errors of `list_targets`, and
    InvalidArgument for an unknown target."""
    todo = _read_stages(source, request.target)
    own = automatic_arguments(HOST, HOST, todo.stages[-1].name)
    arguments = BuildArguments(request.build_args, own)
    declare_arguments(arguments, todo.meta, todo.escape)
    outline: dict[str, dict[str, Entry]] = {"args": {}, "secrets": {}, "ssh": {}}
    for stage in stages_for(todo, todo.stages[-1], arguments):
        state = State(default_settings(), arguments.for_stage(), escape=todo.escape, last_wins=True)
        for step in stage.steps:
            if step.name == "ARG":
                descriptions = _parse_descriptions(step)
                for word in step.args:
                    name, equals, default = word.partition("=")
                    value = state.expand(default) if equals else arguments.meta_value(name)
                    if name not in own:
                        value = request.build_args.get(name) or value
                        about: Entry = {"name": name, "description": descriptions.get(name, ""), "value": value}
                        outline["args"][name] = {**_omit_empty(about), "location": _location_of(step)}
                    evaluate(replace(step, args=(word,)), state)
            if step.name == "ENV":
                state.config, _ = evaluate(step, state)
            for mount in parse_mounts(step.many.get("mount", ()), "/", state.expand):
                if mount.kind in ("secret", "ssh"):
                    about = {"name": mount.id, "required": mount.required}
                    group = outline["ssh" if mount.kind == "ssh" else "secrets"]
                    group[str(about["name"])] = {**_omit_empty(about), "location": _location_of(step)}
    last = todo.stages[-1]
    result: Entry = _omit_empty({"name": last.name, "description": _parse_descriptions(last.start).get(last.name, "")})
    shown = "".join(f"{key}: {result[word]}\n" for key, word in (("TARGET", "name"), ("DESCRIPTION", "description"))
                    if word in result)  # fmt: skip
    for kind, head in (
        ("args", ("BUILD ARG", "VALUE", "DESCRIPTION")),
        ("secrets", ("SECRET", "REQUIRED")),
        ("ssh", ("SSH", "REQUIRED")),
    ):
        entries = sorted(outline[kind].values(), key=lambda entry: entry["location"]["ranges"][0]["start"]["line"])
        if entries:
            result[kind] = entries
            words = [[entry.get(word, "") for word in _KEYS[kind]] for entry in entries]
            shown += "\n" + _format_table(head, [["true" if word is True else word for word in row] for row in words])
    return _build_response(result, source, shown)


_KEYS = {"args": ("name", "value", "description"), "secrets": ("name", "required"), "ssh": ("name", "required")}


def _read_stages(source: SourceInfo, target: str = "") -> Plan:
    """The stages of the Dockerfile."""
    try:
        return plan(parse(decode_text_file(source.data, comment=b"#")), target, {})
    except BadLine as error:
        raise BuildFailed(error.message, error.line, error.last) from error
    except ValueError as error:
        raise InvalidArgument(f"{source.filename}: {error}") from None


def _parse_descriptions(step: Instruction) -> dict[str, str]:
    """The descriptions of a stage or of arguments, by name: in the comments right above, after the name."""
    return dict(comment.partition(" ")[::2] for comment in step.comments)


def _omit_empty(about: Entry) -> Entry:
    return {key: value for key, value in about.items() if value}


def _location_of(step: Instruction) -> Entry:
    return {"ranges": [{"start": {"line": step.line}, "end": {"line": max(step.line, step.last)}}]}


def _format_table(head: Sequence[str], rows: Sequence[Sequence[str]]) -> str:
    every = [head, *rows]
    widths = [min(max(len(row[column]) for row in every), _COLUMN_MAX) for column in range(len(head))]
    return "".join(
        "   ".join(word.ljust(width) for word, width in zip(row, widths, strict=True)) + "\n" for row in every
    )


def _build_response(result: Entry, source: SourceInfo, text: str) -> dict[str, bytes]:
    sources = [base64.b64encode(source.data).decode()]
    return {
        "result.json": json.dumps({**result, "sources": sources}, indent=2).encode(),
        "result.txt": text.encode(),
        "version": _VERSION,
    }
