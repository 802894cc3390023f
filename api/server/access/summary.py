"""What the audit log says about a request. It takes only listed parameters and keys, which hold no secrets. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import Any, Final

import msgspec

from api.server.access import masks

LINES_MAX: Final = 40
LINE_MAX: Final = 300
_PARAMETERS: Final = frozenset(
    "force v signal path repo tag pause rollback host rotateWorkerToken rotateManagerToken "  # noqa: SIM905
    "rotateManagerUnlockKey name t".split()
)
_KEYS: Final = frozenset(
    "image user privileged binds capadd pidmode networkmode container driver role availability service node slot "  # noqa: SIM905
    "force dryrun replace snapshot target volumes replicas commit rollbackto removed result serveraddress "
    "username".split()
)
_COMMANDS: Final = frozenset({"cmd", "entrypoint", "command"})
_NESTED: Final = frozenset({"hostconfig", "tasktemplate", "containerspec", "mode", "replicated"})
_NAMING: Final = ("fromImage", "container", "name", "names", "remote", "repo", "t")


def document(body: bytes | None) -> dict[str, Any]:
    """A JSON object; empty for anything else."""
    try:
        found = msgspec.json.decode(body or b"{}")
    except (msgspec.DecodeError, RecursionError, UnicodeDecodeError):
        return {}
    return found if isinstance(found, dict) else {}


def requested_name(query: Mapping[str, str], body: Mapping[str, Any]) -> str:
    """Of an object that the path does not name."""
    names = [query.get(name) for name in _NAMING] + [body.get("Name"), body.get("Service")]
    return next((masks.own_text(each.partition("?")[0]) for each in names if each and isinstance(each, str)), "")


def of_request(query: Mapping[str, str], body: Mapping[str, Any], name: str) -> Iterator[str]:
    """`name`: the object's, which is not repeated."""
    for key, value in query.items():
        if key in _PARAMETERS and value not in ("", "0", "false", "False", name):
            yield f"{key}={value}"
    yield from _of_body(body, 2)


def _of_body(body: Mapping[str, Any], depth: int) -> Iterator[str]:
    """The API reads keys in any case."""
    for key, value in body.items():
        if not value and key != "Replicas":
            continue
        lower = key.lower()
        if isinstance(value, dict):
            if lower in _NESTED and depth:
                yield from _of_body(value, depth - 1)
        elif lower in _COMMANDS or lower in _KEYS:
            words = [str(each) for each in value] if isinstance(value, list) else [str(value)]
            yield f"{key}={masks.command(' '.join(words)) if lower in _COMMANDS else ','.join(words)}"


def bounded(lines: Iterable[str]) -> list[str]:
    found = list(lines)
    more = [f"and {len(found) - LINES_MAX} more"] if len(found) > LINES_MAX else []
    return [*(shortened(masks.own_text(each)) for each in found[:LINES_MAX]), *more]


def shortened(text: str) -> str:
    """Also valid UTF-8, which a client's path need not be."""
    return text[:LINE_MAX].encode(errors="replace").decode()
