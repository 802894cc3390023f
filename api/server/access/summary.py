"""What the audit log says about a request. It takes only listed parameters and keys, which hold no secrets. Pure."""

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
    "username devices securityopt ipcmode usernsmode volumesfrom memory memoryswap memoryreservation nanocpus "
    "cpushares cpuquota cpuperiod cpusetcpus pidslimit blkioweight subnet port days "
    "stack grants allow deny".split()
)
_SETTINGS: Final = frozenset(
    "replicas httpport httpsport constraints trustedproxies acmedirectory acmeacceptterms accesslog enabled "  # noqa: SIM905
    "delayseconds heartbeatseconds".split()
)
"""Keys that a request has only if it sets them, so an empty or false value is a change too."""
_HIDDEN_SETTINGS: Final = frozenset({"acmeemail", "acmecacertificate", "heartbeaturl"})
_FIRST: Final = ("Mode.", "Mounts.", "Capability", "Privileges.", "Labels.shoal.", "Secrets.", "Image")
_COMMANDS: Final = frozenset({"cmd", "entrypoint", "command"})
_NESTED: Final = frozenset({"hostconfig", "tasktemplate", "containerspec", "mode", "replicated"})
_NAMING: Final = ("fromImage", "container", "name", "names", "remote", "repo", "t")


def parse_json_object(body: bytes | None) -> dict[str, Any]:
    """A JSON object; empty for anything else."""
    try:
        document = msgspec.json.decode((body or b"{}").decode(errors="replace"))  # as handlers read it
    except msgspec.DecodeError, RecursionError:
        return {}
    return document if isinstance(document, dict) else {}


def requested_name(query: Mapping[str, str], body: Mapping[str, Any]) -> str:
    """Of an object that the path does not name."""
    names = [query.get(name) for name in _NAMING] + [body.get("Name"), body.get("Service")]
    for name in names:
        if name and isinstance(name, str):
            return str(masks.own_text(name.partition("?")[0]))
    return ""


def summarize_request(query: Mapping[str, str], body: Mapping[str, Any], name: str) -> Iterator[str]:
    """`name`: the object's, which is not repeated."""
    for key, value in query.items():
        if key in _PARAMETERS and value not in ("", "0", "false", "False", name):
            yield f"{key}={value}"
    yield from _summarize_body(body, 2)


def _summarize_body(body: Mapping[str, Any], depth: int) -> Iterator[str]:
    """The API reads keys in any case."""
    for key, value in body.items():
        lower = key.lower()
        if value is None:
            continue
        if lower in _HIDDEN_SETTINGS:
            yield f"{key}={masks.mask_text(value)}"
        elif not value and lower not in _SETTINGS:
            continue
        elif lower == "mounts" and isinstance(value, list):
            yield from (f"Mount={_join_values(mount, 'type', 'source', 'target')}" for mount in value)
        elif lower == "restartpolicy":
            if (policy := _join_values(value, "name")) not in ("", "no"):
                yield f"{key}={policy}"
        elif isinstance(value, dict):
            if lower in _NESTED and depth:
                yield from _summarize_body(value, depth - 1)
        elif lower in _COMMANDS or lower in _KEYS or lower in _SETTINGS:
            words = [str(element) for element in value] if isinstance(value, list) else [str(value)]
            if lower in _COMMANDS:
                yield f"{key}={masks.mask_command(' '.join(words))}"
            else:
                yield f"{key}={','.join(words)}"


def _join_values(part: Any, *keys: str) -> str:
    by_key = {key.lower(): value for key, value in part.items()} if isinstance(part, dict) else {}
    return ":".join(str(by_key[key]) for key in keys if by_key.get(key))


def rank_line(line: str) -> int:
    """Of a line about a spec, the lowest first: a long summary loses its last lines."""
    return next((rank for rank, start in enumerate(_FIRST) if line.startswith(start)), len(_FIRST))


def limit_lines(lines: Iterable[str]) -> list[str]:
    all_lines = list(lines)
    shown = [shorten(masks.own_text(line)) for line in all_lines[:LINES_MAX]]
    if len(all_lines) > LINES_MAX:
        shown.append(f"and {len(all_lines) - LINES_MAX} more")
    return shown


def shorten(text: str) -> str:
    """Also valid UTF-8, which a client's path need not be."""
    return text[:LINE_MAX].encode(errors="replace").decode()
