"""Who decides whether a manager's client may look into a container of this node."""

from types import SimpleNamespace
from typing import Any

from api.errors import Forbidden
from api.server.authorization import AuthzRequest
from daemon.swarm.tunnelapi import TunnelApi


class Oracle:
    def __init__(self) -> None:
        self.asked: list[str] = []

    async def ask(self, question: AuthzRequest) -> None:
        self.asked.append(f"{question.request_method} {question.request_uri}")
        raise Forbidden("not you")


async def test_this_nodes_own_authorization_plugins_are_asked() -> None:
    judge = Oracle()
    engine: Any = SimpleNamespace(containers=SimpleNamespace(execs=None, inspect=None))
    visitors = TunnelApi(engine, judge)
    reader, writer = await visitors.reach("abc")
    writer.write(b"GET /v1.44/containers/abc/json HTTP/1.0\r\nHost: shoald\r\n\r\n")
    answer = await reader.read()
    writer.close()
    await visitors.close()
    assert b" 403 " in answer
    assert judge.asked == ["GET /v1.44/containers/abc/json"]
