"""An HTTP client for the routes of an in-process swarm."""

import asyncio
import json
from pathlib import Path
from typing import Any


class Client:
    def __init__(self, path: Path, version: str = "v1.24") -> None:
        self.path, self.version = path, version

    async def __call__(
        self, method: str, path: str, body: Any = None, **headers: str
    ) -> tuple[int, dict[str, str], Any]:
        """(status, headers, JSON or None)"""
        data = b"" if body is None else body if isinstance(body, bytes) else json.dumps(body).encode()
        reader, writer = await asyncio.open_unix_connection(str(self.path))
        lines = [
            f"{method} /{self.version}{path} HTTP/1.1",
            "Host: x",
            "Connection: close",
            f"Content-Length: {len(data)}",
        ]
        lines += ["Content-Type: application/json"] if data else []
        lines += [f"{name.replace('_', '-')}: {value}" for name, value in headers.items()]
        writer.write("\r\n".join([*lines, "", ""]).encode() + data)
        answer = await reader.read()
        writer.close()
        await writer.wait_closed()
        head, _, rest = answer.partition(b"\r\n\r\n")
        status, *given = head.decode().split("\r\n")
        return int(status.split()[1]), dict(line.split(": ", 1) for line in given), json.loads(rest) if rest else None


class NoLocalNetworks:
    async def with_swarm_targets(self, spec: Any, control: Any) -> Any:
        return spec


class NoLocalImages:
    async def pin(self, spec: Any, before: Any, auth: str, **_: bool) -> tuple[Any, list[str]]:
        return spec, []

    async def on_spec_stored(self, spec: Any) -> None:
        pass
