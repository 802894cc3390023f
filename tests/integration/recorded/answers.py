"""A response as lines of text, one for each value, without what changes from run to run."""

import base64
import json
import re
from collections.abc import Container, Iterator
from typing import Any

from lab.unixhttp import Answer
from tests.integration.shoald import split_frames

Lines = dict[str, str]
"""The value, as JSON, of each path into a response."""

ID = re.compile(r"\b([0-9a-f]{64}|[0-9a-f]{12}|[0-9a-z]{25})\b")
_TIME = re.compile(r"\b(?!0001)\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d+)?(Z|[+-]\d\d:\d\d)")
_ROOT = re.compile(r"/tmp/[^:]*?shoald-[^/]*")
_AGE = re.compile(r"(Less than a second|About a minute|\d+ (?:second|minute)s?)\b")
_VARIES = re.compile(r"(^|\.)(Created|Size|VirtualSize|SizeRw|SizeRootFs|time|timeNano|Pid|PID|Index|size)$")
_RANDOM_MAC = re.compile(r"NetworkSettings\.(Networks\.bridge\.)?MacAddress$")
_MAC = re.compile(r"02:42(:[0-9a-f]{2}){4}")
_MAY_BE_EMPTY = re.compile(r"^blkio_stats\.io_servic")
"""The kernel counts a disk's work from its first."""
_OF_EVERY_ANSWER = ("api-version", "docker-experimental", "ostype", "server")
_ADDED = ("shoal-error",)  # after the recording; clients ignore headers that they do not know
_OF_HTTP = ("date", "content-length", "transfer-encoding", "connection")


class Names:
    """Ids become numbers, in the order in which they are seen: the same id is the same number everywhere."""

    def __init__(self) -> None:
        self._seen: list[str] = []

    def plain(self, text: str) -> str:
        text = ID.sub(self._number, text)
        return _AGE.sub("<age>", _TIME.sub("<time>", _ROOT.sub("<root>", text)))

    def _number(self, found: re.Match[str]) -> str:
        """Long and short ids of the same thing begin alike; those of a swarm have 25 letters."""
        short = found[0][:12]
        if short not in self._seen:
            self._seen.append(short)
        return f"<{'id' if found[0] != short else 'short id'} {self._seen.index(short) + 1}>"


def lines(
    answer: Answer, names: Names, *, kinds: bool = False, vary: Container[str] = (), heads: bool = False
) -> Lines:
    """Status, headers and every value of the body.

    `kinds`: numbers and texts of the body are only told apart, and lists are told by their first item. `vary`: so is
    what these paths lead to. `heads`: with the headers that every response has.
    """
    fields = {"status": str(answer.status)}
    for name, text in sorted(answer.headers.items()):
        if name == "x-docker-container-path-stat":
            fields |= _values(json.loads(base64.b64decode(text)), f"header {name}: ", names, kinds, vary)
        elif name not in (*_OF_HTTP, *_ADDED) and (heads or name not in _OF_EVERY_ANSWER):
            fields[f"header {name}"] = json.dumps(names.plain(text))
    return fields | _values(_content(answer), "", names, kinds, vary)


def _content(answer: Answer) -> Any:
    """Frames, JSON, a row of JSON objects, or text."""
    kind = answer.headers.get("content-type", "")
    if "raw-stream" in kind or answer.body[:1] in (b"\0", b"\1", b"\2"):
        return [[stream, data.decode()] for stream, data in split_frames(answer.body)]
    if not kind.startswith("application/json"):
        return answer.body.decode()
    values = [json.loads(line) for line in answer.body.splitlines() if line.strip()]
    return values[0] if len(values) == 1 else values


def _values(value: Any, path: str, names: Names, kinds: bool, vary: Container[str]) -> Lines:
    return {where: json.dumps(told) for where, told in _walk(value, path, names, kinds, vary)}


def _walk(value: Any, path: str, names: Names, kinds: bool, vary: Container[str]) -> Iterator[tuple[str, Any]]:
    kinds = kinds or path in vary
    match value:
        case dict() if value:
            for key in sorted(value):
                below = f"{path}.{names.plain(key)}" if path else names.plain(key)
                yield from _walk(value[key], below, names, kinds, vary)
        case list() if _MAY_BE_EMPTY.search(path):
            yield path, "<list>"
        case list() if value:
            for number, item in enumerate(value[:1] if kinds else value):
                yield from _walk(item, f"{path}[{number}]", names, kinds, vary)
        case None | dict() | list():
            yield path or "body", value
        case bool():
            yield path, "<yes or no>" if kinds else value
        case int() | float():
            yield path, "<number>" if kinds or (value and _VARIES.search(path)) else value
        case str() if _RANDOM_MAC.search(path) and _MAC.fullmatch(value) and not kinds:
            yield path, "<mac>"
        case _:
            yield path or "body", "<text>" if kinds and value else names.plain(value)
