"""Asks an engine of API 1.24, and keeps what it answers."""

import io
import tarfile
from typing import Any
from urllib.parse import unquote

from lab.unixhttp import Answer
from tests.integration.recorded.answers import ID, Lines, Names, lines
from tests.integration.shoald import Api


class Play:
    """Asks, and keeps what was answered under a title that tells what was asked."""

    def __init__(self, api: Api) -> None:
        self._api = api
        self._names = Names()
        self.answers: dict[str, Lines] = {}

    def __call__(
        self,
        method: str,
        path: str,
        body: Any = None,
        /,
        *,
        note: str = "",
        told: dict[str, Any] | None = None,
        **query: Any,
    ) -> Answer:
        """`note` tells apart what is asked again; `told` says how the response is told (`answers.lines`)."""
        answer = self._api(method, path, body, **query)
        shown = {name: value for name, value in query.items() if name not in ("since", "until")}
        title = f"{method} {unquote(self._api.url(path, shown))}" + (f" ({note})" if note else "")
        title = ID.sub("<id>", title)
        assert title not in self.answers, f"{title}: asked again without a note"
        self.answers[title] = lines(answer, self._names, **(told or {}))
        return answer

    def quietly(self, method: str, path: str, body: Any = None, /, **query: Any) -> Any:
        """What only prepares the next request."""
        return self._api.ok(method, path, body, **query)


def archive(**files: str) -> bytes:
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as tar:
        for name, text in files.items():
            member = tarfile.TarInfo(name)
            member.size = len(text)
            tar.addfile(member, io.BytesIO(text.encode()))
    return buffer.getvalue()
