"""A small server of GitHub's cache service, second version, and of the object store behind it, for tests.

As strict as the service: tokens are signed and say which branches they may read and write, entries are never
overwritten, an entry exists once its size was confirmed, and contents are reached by signed addresses that expire.
Another process than the server's may make the tokens.
"""

import asyncio
import base64
import binascii
import hashlib
import hmac
import json
import re
import sys
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from aiohttp import web

SECRET = b"of the tests"
SERVICE = "/twirp/github.actions.results.api.v1.CacheService"
READ, WRITE = 1, 2
KEY_LENGTH_MAX = 512
AT_ONCE_BYTES_MAX = 5000 << 20


def token(branches: Mapping[str, int], *, valid_s: float = 600) -> str:
    """What a workflow's run gets. `branches`: the rights for each."""
    access = json.dumps([{"Scope": name, "Permission": rights} for name, rights in branches.items()])
    claims = {"ac": access, "nbf": int(time.time()) - 5, "exp": int(time.time() + valid_s)}
    signed = ".".join(_text(json.dumps(part).encode()) for part in ({"alg": "HS256", "typ": "JWT"}, claims))
    return f"{signed}.{_text(_signature(signed))}"


def _text(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


def _signature(text: str) -> bytes:
    return hmac.digest(SECRET, text.encode(), "sha256")


@dataclass
class Entry:
    key: str
    version: str
    branch: str
    name: str
    """In the object store."""
    finished: bool = False


@dataclass
class ActionsService:
    """The state of the server. `trouble`: a status for all requests to the service."""

    entries: list[Entry] = field(default_factory=list)
    contents: dict[str, bytes] = field(default_factory=dict)
    blocks: dict[tuple[str, str], bytes] = field(default_factory=dict)
    calls: list[str] = field(default_factory=list)
    signed_s: float = 60
    problem: int = 0

    def app(self) -> web.Application:
        app = web.Application(client_max_size=1 << 30)
        app.add_routes([
            web.post(f"{SERVICE}/CreateCacheEntry", self.create),
            web.post(f"{SERVICE}/FinalizeCacheEntryUpload", self.finalize),
            web.post(f"{SERVICE}/GetCacheEntryDownloadURL", self.find),
            web.put("/store/{name}", self.put),
            web.get("/store/{name}", self.get),
        ])  # fmt: skip
        return app

    # --- the service ---

    async def create(self, request: web.Request) -> web.Response:
        asked, rights = await self._asked(request, "key", "version")
        branch = _writable(rights)
        if not 0 < len(asked["key"]) <= KEY_LENGTH_MAX or "," in asked["key"]:
            raise _refused(400, "invalid_argument", "the key is invalid")
        for entry in self.entries:
            if (entry.key, entry.version, entry.branch) == (asked["key"], asked["version"], branch):
                raise _refused(409, "already_exists", "there is such an entry already")
        entry = Entry(asked["key"], asked["version"], branch, f"{len(self.entries)}")
        self.entries.append(entry)
        return web.json_response({"ok": True, "signed_upload_url": self._signed(request, entry.name, "w")})

    async def finalize(self, request: web.Request) -> web.Response:
        asked, rights = await self._asked(request, "key", "version", "size_bytes")
        wanted = asked["key"], asked["version"], _writable(rights)
        for entry in self.entries:
            if (entry.key, entry.version, entry.branch) == wanted and not entry.finished:
                if len(self.contents.get(entry.name, b"")) != int(asked["size_bytes"]):
                    raise _refused(400, "invalid_argument", "the size is not that of the upload")
                entry.finished = True
                return web.json_response({"ok": True, "entry_id": entry.name})
        raise _refused(404, "not_found", "no such upload")

    async def find(self, request: web.Request) -> web.Response:
        asked, rights = await self._asked(request, "key", "version")
        prefixes: Sequence[str] = asked.get("restore_keys") or []
        if len(prefixes) > 10:
            raise _refused(400, "invalid_argument", "too many keys")
        for branch in (name for name, allowed in rights.items() if allowed & READ):
            usable = [
                entry
                for entry in reversed(self.entries)
                if entry.finished and (entry.version, entry.branch) == (asked["version"], branch)
            ]
            same = [entry for entry in usable if entry.key == asked["key"]]
            for prefix in (asked["key"], *prefixes):
                same += [entry for entry in usable if entry.key.startswith(prefix)]
            if same:
                where = self._signed(request, same[0].name, "r")
                return web.json_response({"ok": True, "signed_download_url": where, "matched_key": same[0].key})
        return web.json_response({"ok": False, "signed_download_url": "", "matched_key": ""})

    async def _asked(self, request: web.Request, *needed: str) -> tuple[dict[str, Any], dict[str, int]]:
        """The message, and the rights of its sender."""
        self.calls.append(request.path.rpartition("/")[2])
        if self.problem:
            raise _refused(self.problem, "unavailable", "there is trouble")
        kind, _, given = request.headers.get("Authorization", "").partition(" ")
        signed, _, signature = given.rpartition(".")
        if kind != "Bearer" or not hmac.compare_digest(_text(_signature(signed)), signature):
            raise _refused(401, "unauthenticated", "the token is invalid")
        body = signed.partition(".")[2]
        claims = json.loads(base64.urlsafe_b64decode(body + "=" * (-len(body) % 4)))
        if not claims["nbf"] <= time.time() < claims["exp"]:
            raise _refused(401, "unauthenticated", "the token has expired")
        if request.content_type != "application/json":
            raise _refused(404, "bad_route", "unexpected Content-Type")
        asked = await request.json()
        if any(name not in asked for name in needed):
            raise _refused(400, "invalid_argument", f"{needed} are required")
        return asked, {permission["Scope"]: permission["Permission"] for permission in json.loads(claims["ac"])}

    # --- the object store ---

    async def put(self, request: web.Request) -> web.Response:
        """Put Blob, Put Block and Put Block List."""
        name = self._checked(request, "w")
        if request.content_length is None:
            raise web.HTTPLengthRequired()
        data, what = await request.read(), request.query.get("comp", "")
        if what == "block":
            try:
                base64.b64decode(request.query["blockid"], validate=True)
            except binascii.Error:
                raise _of_store(400, "InvalidBlockId") from None
            self.blocks[name, request.query["blockid"]] = data
        elif what == "blocklist":
            listed = re.findall(r"<(?:Latest|Uncommitted)>([^<]*)<", data.decode())
            if any((name, block) not in self.blocks for block in listed):
                raise _of_store(400, "InvalidBlockList")
            self.contents[name] = b"".join(self.blocks[name, block] for block in listed)
        elif what or request.headers.get("x-ms-blob-type") != "BlockBlob" or len(data) > AT_ONCE_BYTES_MAX:
            raise _of_store(400, "InvalidHeaderValue")
        else:
            self.contents[name] = data
        return web.Response(status=201, headers=_TOLD)

    async def get(self, request: web.Request) -> web.Response:
        name = self._checked(request, "r")
        if name not in self.contents:
            raise _of_store(404, "BlobNotFound")
        content = self.contents[name]
        asked = re.fullmatch(
            r"bytes=(\d+)-(\d*)", request.headers.get("x-ms-range") or request.headers.get("Range", "")
        )
        if asked is None:
            return web.Response(body=content, headers=_TOLD)
        start, end = int(asked[1]), int(asked[2] or len(content) - 1)
        if start >= len(content):
            raise _of_store(416, "InvalidRange")
        response_headers = {**_TOLD, "Content-Range": f"bytes {start}-{end}/{len(content)}"}
        return web.Response(status=206, body=content[start : end + 1], headers=response_headers)

    def _signed(self, request: web.Request, name: str, rights: str) -> str:
        """An address for one content, with a signature that holds an encoded `/`, `+` or `=` as Azure's do."""
        end = int(time.time() + self.signed_s)
        signature = base64.b64encode(_signature(f"{name} {rights} {end}")).decode()
        for plain, encoded in (("+", "%2B"), ("/", "%2F"), ("=", "%3D")):
            signature = signature.replace(plain, encoded)
        return f"http://{request.host}/store/{name}?sv=2021-12-02&sp={rights}&se={end}&sig={signature}"

    def _checked(self, request: web.Request, rights: str) -> str:
        """The name of the content, if the address is signed for this use. The token has no business here."""
        name, query = request.match_info["name"], request.query
        self.calls.append(f"{request.method} {query.get('comp', '')}".strip())
        signed = base64.b64encode(_signature(f"{name} {rights} {query.get('se', '')}")).decode()
        if not hmac.compare_digest(signed, query.get("sig", "")) or int(query["se"]) < time.time():
            raise _of_store(403, "AuthenticationFailed")
        if "Authorization" in request.headers:
            raise _of_store(400, "InvalidAuthenticationInfo")
        return name


_TOLD = {"x-ms-request-id": hashlib.sha256(SECRET).hexdigest()[:32], "x-ms-version": "2021-12-02", "ETag": '"0x1"'}


def _writable(rights: Mapping[str, int]) -> str:
    for name, allowed in rights.items():
        if allowed & WRITE:
            return name
    raise _refused(403, "permission_denied", "the token may write nothing")


def _refused(status: int, code: str, text: str) -> web.HTTPException:
    return _STATUSES[status](text=json.dumps({"code": code, "msg": text}), content_type="application/json")


def _of_store(status: int, code: str) -> web.HTTPException:
    text = f'<?xml version="1.0" encoding="utf-8"?><Error><Code>{code}</Code><Message>{code}</Message></Error>'
    return _STATUSES[status](text=text, content_type="application/xml", headers={**_TOLD, "x-ms-error-code": code})


class _RangeRefused(web.HTTPClientError):
    status_code = 416


_STATUSES: dict[int, Any] = {
    400: web.HTTPBadRequest,
    401: web.HTTPUnauthorized,
    403: web.HTTPForbidden,
    404: web.HTTPNotFound,
    409: web.HTTPConflict,
    416: _RangeRefused,
    500: web.HTTPInternalServerError,
    503: web.HTTPServiceUnavailable,
}


async def _serve(address: str, port: int) -> None:
    runner = web.AppRunner(ActionsService().app())
    await runner.setup()
    await web.TCPSite(runner, address, port).start()
    await asyncio.Event().wait()


def main() -> None:
    """Serve until the end of the process. Arguments: address and port."""
    asyncio.run(_serve(sys.argv[1], int(sys.argv[2])))
