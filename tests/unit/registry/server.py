"""A registry in the test's own loop: it speaks the distribution protocol over real sockets, and fails on demand."""

import asyncio
import base64
import json
import re
import ssl
from collections import Counter
from collections.abc import Callable
from types import TracebackType

from aiohttp import web
from multidict import CIMultiDict

from api.types.build import Attestation
from tests.unit.images.archives import TestImage, digest_of
from worker.engine.images import reference as references
from worker.engine.images.attestations import attach
from worker.engine.images.manifest import DOCKER_MANIFEST, OCI_INDEX, OCI_MANIFEST, index_of, make_index_entry
from worker.engine.images.platforms import HOST, Platform

_STATE = "state=a%2Fb%3D&sig=c+d%20e"
"""Of uploads: to come back byte for byte."""
Fault = Callable[[web.Request, int], web.StreamResponse | None]


class RegistryServer:
    """`async with RegistryServer() as registry:` then `registry.add("name", "tag", image)`."""

    def __init__(self) -> None:
        self.manifests: dict[tuple[str, str], tuple[bytes, str]] = {}
        self.blobs: dict[str, bytes] = {}
        self.requests: list[str] = []
        self.authorizations: list[str] = []
        self.tokens_needed = False
        self.endless_tags = False
        """Each page of tags names another one."""
        self.password = ""
        """When set: basic authentication as `user`, at the token service too."""
        self.identity = ""
        """When set: only this refresh token gets an access token."""
        self.scoped = False
        """Tokens are good for the repositories and actions they were asked for, a parameter each, and no others."""
        self.private: set[str] = set()
        """Repositories that no token of `scoped` is good for."""
        self._owners: set[tuple[str, str]] = set()
        """(repository, blob): with `scoped`, a blob is seen where it was brought only."""
        self._granted: dict[str, set[str]] = {}
        """`name:action` by token."""
        self.brief = False
        """With `scoped`: a token has run out when an upload has begun."""
        self.fault: Fault | None = None
        """Asked first, with the request and how often this path was asked for before."""
        self.ranges = True
        self.storing_s = 0.0
        """How long it stores an upload before it answers."""
        self.store = ""
        """When set: blobs are at exactly this path and query, as in an object store with signed addresses."""
        self.mounts = False
        """It takes blobs from other repositories of its own."""
        self.tls: ssl.SSLContext | None = None
        """Set before it starts: it speaks HTTPS, under any name of this machine."""
        self.name = "127.0.0.1"
        """Clients keep cookies only for a host name, such as `localhost`."""
        self.cookies = False
        """As Harbor: it sets a session cookie, and refuses a write that has one, for want of a CSRF token."""
        self.moved_to = ""
        """When set: the URL to which all below /v2/ is redirected."""
        self.pulls = 0
        """As Docker Hub counts: the GETs of manifests that it has answered."""
        self.pulls_max: int | None = None
        self.token_logins: list[str] = []
        """The `Authorization` of each request for a token."""
        self._seen: Counter[str] = Counter()

    async def __aenter__(self) -> RegistryServer:
        app = web.Application(client_max_size=1 << 30)
        app.router.add_route("GET", "/token", self._token)
        app.router.add_route("POST", "/token", self._exchange)
        app.router.add_route("*", "/v2/{rest:.*}", self._serve)
        app.router.add_route("GET", "/store/{rest:.*}", self._stored)
        app.on_response_prepare.append(self._set_cookie)
        self._runner = web.AppRunner(app)
        await self._runner.setup()
        site = web.TCPSite(self._runner, "127.0.0.1", 0, ssl_context=self.tls)
        await site.start()
        self.port: int = self._runner.addresses[0][1]
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self._runner.cleanup()

    @property
    def host(self) -> str:
        return f"{self.name}:{self.port}"

    def add(self, name: str, tag: str, image: TestImage) -> str:
        """Publish an image; returns its manifest digest."""
        self.blobs[image.id] = image.config
        self._owners.add((name, image.id))
        for blob in image.blobs():
            self.blobs[digest_of(blob)] = blob
            self._owners.add((name, digest_of(blob)))
        return self.add_manifest(name, tag, image.manifest(), "application/vnd.docker.distribution.manifest.v2+json")

    def add_index(self, name: str, tag: str, image: TestImage, platform: Platform = HOST) -> str:
        """Publish an image as buildx does, in an index with an attestation; returns the digest of the index."""
        digest = self.add(name, tag, image)
        statement = Attestation("https://slsa.dev/provenance/v0.2", b"{}", "")
        attached = attach(digest, [references.parse(f"{name}:{tag}")], platform, [statement])
        self.blobs |= attached.blobs
        self.add_manifest(name, tag, attached.manifest, OCI_MANIFEST)
        own = {**make_index_entry(digest, len(image.manifest()), platform), "mediaType": DOCKER_MANIFEST}
        return self.add_manifest(name, tag, index_of([own, attached.entry]), OCI_INDEX)

    def add_manifest(self, name: str, tag: str, raw: bytes, media_type: str) -> str:
        digest = digest_of(raw)
        self.manifests[name, tag] = self.manifests[name, digest] = (raw, media_type)
        return digest

    async def _set_cookie(self, _request: web.Request, response: web.StreamResponse) -> None:
        if self.cookies:
            response.headers["Set-Cookie"] = "sid=1; Path=/; HttpOnly"

    def _basic(self) -> str:
        return "Basic " + base64.b64encode(f"user:{self.password}".encode()).decode()

    async def _token(self, request: web.Request) -> web.StreamResponse:
        self.requests.append(f"GET /token {request.query.get('scope', '')}")
        self.token_logins.append(request.headers.get("Authorization", ""))
        if self.identity or (self.password and request.headers.get("Authorization") != self._basic()):
            return web.json_response({"errors": [{"code": "UNAUTHORIZED", "message": "bad password"}]}, status=401)
        return web.json_response({"token": self._grant(request.query.getall("scope", []))})

    def _grant(self, scopes: list[str]) -> str:
        """A token; what is no scope, and what nobody may see, is left out of it without a word."""
        if not self.scoped:
            return "a-token"
        rights: set[str] = set()
        for scope in scopes:
            kind, name, actions = [*scope.split(":"), "", ""][:3]
            if kind == "repository" and scope.count(":") == 2 and name not in self.private:
                rights |= {f"{name}:{action}" for action in actions.split(",")}
        token = f"token-{len(self.requests)}"
        self._granted[token] = rights
        return token

    def _needed(self, request: web.Request) -> set[str]:
        """What a request needs, as Docker's own registry has it."""
        name = re.sub(r"/(blobs|manifests|tags)/.*", "", request.match_info["rest"])
        needed = {f"{name}:pull"} if name else set()
        if request.method in ("POST", "PUT"):
            needed.add(f"{name}:push")
        return needed | {f"{other}:pull" for other in request.query.getall("from", [])}

    def _let_in(self, request: web.Request, sent: str) -> bool:
        if not self.scoped:
            return sent == "Bearer a-token"
        rights = self._granted.get(sent.removeprefix("Bearer "))
        return rights is not None and self._needed(request) <= rights

    async def _exchange(self, request: web.Request) -> web.StreamResponse:
        form = await request.post()
        if form.get("grant_type") != "refresh_token" or form.get("refresh_token") != self.identity:
            return web.json_response({"errors": [{"code": "UNAUTHORIZED", "message": "bad token"}]}, status=401)
        return web.json_response({"access_token": "a-token"})

    def _challenge(self, request: web.Request) -> web.Response | None:
        sent = request.headers.get("Authorization", "")
        self.authorizations.append(sent)
        if self.tokens_needed and not self._let_in(request, sent):
            scheme = "https" if self.tls else "http"
            realm = f'Bearer realm="{scheme}://{self.host}/token",service="test"'
            if self.scoped:  # some name a repository at /v2/ that is none
                needed = self._needed(request) or {"user/image:pull"}
                realm += f',scope="{" ".join(f"repository:{scope}" for scope in sorted(needed))}"'
            return web.json_response(
                {"errors": [{"code": "UNAUTHORIZED", "message": "log in"}]},
                status=401,
                headers={"WWW-Authenticate": realm},
            )
        if self.password and not self.tokens_needed and sent != self._basic():
            return web.json_response(
                {"errors": [{"code": "UNAUTHORIZED", "message": "authentication required"}]},
                status=401,
                headers=CIMultiDict([("WWW-Authenticate", "Negotiate"), ("WWW-Authenticate", 'Basic realm="test"')]),
            )
        return None

    async def _serve(self, request: web.Request) -> web.StreamResponse:
        self.requests.append(f"{request.method} {request.path}")
        if self.fault is not None:
            seen = self._seen[request.path]
            self._seen[request.path] += 1
            answer = self.fault(request, seen)
            if answer is not None:
                return answer
        if self.moved_to:
            return web.Response(status=307, headers={"Location": self.moved_to + request.raw_path.removeprefix("/v2")})
        if self.cookies and request.cookies and request.method not in ("GET", "HEAD"):
            return web.json_response({"errors": [{"code": "FORBIDDEN", "message": "CSRF token invalid"}]}, status=403)
        refused = self._challenge(request)
        if refused is not None:
            return refused
        rest = request.match_info["rest"]
        if request.method in ("POST", "PUT"):
            return await self._receive(request, rest)
        for kind, serve in (("/manifests/", self._manifest), ("/blobs/", self._blob), ("/tags/", self._tags)):
            if kind in rest:
                name, _, what = rest.partition(kind)
                return serve(request, name, what)
        return web.json_response({})

    async def _receive(self, request: web.Request, rest: str) -> web.StreamResponse:
        """Uploads: a location, then the blob; a manifest is refused while a blob it names is missing."""
        data = await request.read()
        if request.method == "POST":
            if self.mounts and (request.query.get("from"), request.query.get("mount")) in self._owners:
                return web.Response(status=201)
            if self.brief:
                self._granted.clear()
            return web.Response(status=202, headers={"Location": f"/v2/{rest}some-upload?{_STATE}"})
        await asyncio.sleep(self.storing_s)
        if "/blobs/" in rest:
            if digest_of(data) != request.query["digest"] or not request.raw_path.partition("?")[2].startswith(_STATE):
                return web.json_response({"errors": [{"code": "DIGEST_INVALID", "message": "wrong"}]}, status=400)
            self.blobs[request.query["digest"]] = data
            self._owners.add((rest.partition("/blobs/")[0], request.query["digest"]))
            return web.Response(status=201)
        name, _, tag = rest.partition("/manifests/")
        manifest = json.loads(data)
        blobs = [manifest["config"], *manifest["layers"]] if "config" in manifest else []
        absent = [part for part in blobs if part["digest"] not in self.blobs]
        absent += [part for part in manifest.get("manifests", []) if (name, part["digest"]) not in self.manifests]
        if absent:
            return web.json_response({"errors": [{"code": "BLOB_UNKNOWN", "message": "blob unknown"}]}, status=400)
        digest = self.add_manifest(name, tag, data, request.content_type)
        return web.Response(status=201, headers={"Docker-Content-Digest": digest})

    def _manifest(self, request: web.Request, name: str, what: str) -> web.StreamResponse:
        found = self.manifests.get((name, what))
        if found is None:
            code = "MANIFEST_UNKNOWN" if any(known == name for known, _ in self.manifests) else "NAME_UNKNOWN"
            message = "manifest unknown" if code == "MANIFEST_UNKNOWN" else "repository name not known to registry"
            return web.json_response({"errors": [{"code": code, "message": message}]}, status=404)
        if request.method == "GET":
            if self.pulls_max is not None and self.pulls >= self.pulls_max:
                error = {"code": "TOOMANYREQUESTS", "message": "No pulls are left."}
                return web.json_response({"errors": [error]}, status=429, headers={"RateLimit-Remaining": "0;w=21600"})
            self.pulls += 1
        headers = {"Docker-Content-Digest": digest_of(found[0])}
        return web.Response(body=found[0], content_type=found[1], headers=headers)

    def _blob(self, request: web.Request, name: str, what: str) -> web.StreamResponse:
        data = self.blobs.get(what) if not self.scoped or (name, what) in self._owners else None
        if data is None:
            return web.json_response({"errors": [{"code": "BLOB_UNKNOWN", "message": "blob unknown"}]}, status=404)
        if self.store:
            return web.Response(status=307, headers={"Location": f"{self.store}&blob={what}"})
        return self._part(request, data)

    async def _stored(self, request: web.Request) -> web.StreamResponse:
        signed, _, digest = request.raw_path.partition("&blob=")
        return self._part(request, self.blobs[digest]) if signed == self.store else web.Response(status=403)

    def _part(self, request: web.Request, data: bytes) -> web.Response:
        asked = request.headers.get("Range", "")
        if asked and self.ranges:
            start = int(asked.removeprefix("bytes=").rstrip("-"))
            return web.Response(body=data[start:], status=206)
        return web.Response(body=data)

    def _tags(self, _request: web.Request, name: str, _what: str) -> web.StreamResponse:
        tags = sorted(tag for known, tag in self.manifests if known == name and not tag.startswith("sha256:"))
        more = {"Link": f'</v2/{name}/tags/list>; rel="next"'} if self.endless_tags else {}
        return web.json_response({"name": name, "tags": tags}, headers=more)
