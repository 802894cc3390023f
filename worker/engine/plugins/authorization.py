"""`--authorization-plugin`: plugins asked about each request, one after the other."""

from collections.abc import Sequence
from typing import Any

from api.errors import Forbidden, Internal, ShoalError
from api.types.base import Api
from worker.engine.pluginclient.finder import Finder
from worker.engine.pluginclient.protocol import ASK_S, AUTHORIZATION


class Verdict(Api):
    allow: bool = False
    msg: str | None = ""
    err: str | None = ""


class AuthorizationPlugins:
    """Satisfies `api.server.authorization.AuthzMiddleware`. The plugins are looked up for each request again."""

    def __init__(self, names: Sequence[str], finder: Finder | None = None) -> None:
        self._names = tuple(dict.fromkeys(names))
        """A plugin that is named twice is asked once."""
        self._finder = finder or Finder()

    async def ask(self, question: Any) -> None:
        """Raises Forbidden, and Internal when a plugin can't be asked: then nothing is allowed."""
        method = "AuthZPlugin.AuthZRes" if question.response_status_code else "AuthZPlugin.AuthZReq"
        for name in self._names:
            try:
                verdict = await self._finder.find(name, AUTHORIZATION).post(method, question, ASK_S, Verdict)
            except ShoalError as error:
                raise Internal(f"plugin {name} failed with error: {error.message}") from None
            if verdict.err:
                raise Internal(f"plugin {name} failed with error: {method}: {verdict.err}")
            if not verdict.allow:
                raise Forbidden(f"authorization denied by plugin {name}: {verdict.msg or 'no reason given'}")
