"""Client of the registry protocol (OCI distribution spec 1.1; Docker's token authentication).

Invariant: a blob or manifest requested by digest is returned only with this digest. Credentials go only to their own
registry and to its token service: never to a mirror or after a redirect to another registry,
and never from a verified registry down to plain HTTP.
"""

import asyncio
import logging
import socket
import ssl
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from contextlib import asynccontextmanager
from types import TracebackType
from typing import Any

import aiohttp
import msgspec
from yarl import URL

from api.errors import Unauthorized, Upstream
from api.types.auth import AuthConfig
from base.http import proxies
from base.http.urls import is_same_origin, with_digest
from worker.engine.files import limits
from worker.engine.images import documents
from worker.engine.images.manifest import ACCEPTED
from worker.engine.images.reference import digest_of, is_digest
from worker.engine.registry.authorization import Authorization, Scopes, first_known
from worker.engine.registry.certificates import tls_context
from worker.engine.registry.config import Endpoint, RegistryConfig
from worker.engine.registry.documentcache import Document, DocumentCache
from worker.engine.registry.responses import RegistryError, address_of, describe_connection_error, error_of, small_body
from worker.engine.registry.retry import retry_transient

log = logging.getLogger(__name__)
_CONNECT_TIMEOUT_S = 15
_PROBE_EVERY_S = 15
_MANIFESTS = {"Accept": ", ".join(ACCEPTED)}
_REDIRECTS_MAX = 4
"""Further origins that may ask one request for a login."""
_UPLOAD_REDIRECTS_MAX = 10
_REDIRECT_STATUSES = (301, 302, 303, 307, 308)


class ManifestHead(msgspec.Struct, frozen=True):
    """What a registry says of a manifest or index without sending it."""

    digest: str = ""
    """Empty if the registry does not say, or refuses."""
    media_type: str = ""
    size: int = 0


def _redirect_target(response: aiohttp.ClientResponse, count: int) -> URL:
    """Return the URL to which the `count`th redirect of an upload leads. Raises Upstream."""
    location = response.headers.get("Location")
    if not location:
        raise Upstream(f"{response.url.origin()}: the registry redirects an upload, but does not say where")
    if count > _UPLOAD_REDIRECTS_MAX:
        raise Upstream(f"{response.url.origin()}: an upload stopped after {_UPLOAD_REDIRECTS_MAX} redirects")
    return response.url.join(address_of(location))


class Repository:
    """A session with an endpoint for a single repository. Use as an async context manager."""

    def __init__(
        self,
        endpoint: Endpoint,
        path: str,
        auth: AuthConfig | None,
        config: RegistryConfig,
        actions: str = "pull",
        *,
        cache: DocumentCache | None = None,
    ) -> None:
        """`cache`: for a session that only reads."""
        self._cache = cache
        self._heads: dict[str, ManifestHead] = {}
        self.endpoint = endpoint
        self._path = path
        self._scopes: Scopes = (f"repository:{path}:{actions}",) if path else ()
        """The rights for requests without rights of their own."""
        own = None if endpoint.mirror or auth is None or auth.is_empty() else auth
        self.authorization = Authorization(
            own, self._scopes, host=endpoint.base.host, encrypted=endpoint.base.scheme == "https"
        )
        self._own_login = own
        self._redirected: dict[URL, Authorization] = {}
        """By origin, for the registries to which this one redirects."""
        self._config = config
        self._session: aiohttp.ClientSession | None = None
        self._tls: ssl.SSLContext | bool = endpoint.verify
        self._responded = False

    async def __aenter__(self) -> Repository:
        if self.endpoint.certificates is not None and self.endpoint.base.scheme == "https":
            self._tls = await asyncio.to_thread(tls_context, self.endpoint.certificates, verify=self.endpoint.verify)
        self._session = proxies.make_session(
            timeout=silence(self._config.response_s),
            socket_factory=_watched_socket,
            auto_decompress=False,
            headers={"Accept-Encoding": "identity", "User-Agent": "shoal"},
        )
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if self._session is not None:
            await self._session.close()

    def url(self, rest: str) -> URL:
        """An URL below this repository."""
        base = str(self.endpoint.base).rstrip("/")
        return URL(f"{base}/v2/{self._path}/{rest}")

    # --- requests ---

    @asynccontextmanager
    async def request(
        self,
        method: str,
        url: URL,
        headers: Mapping[str, str] | None = None,
        data: bytes | Callable[[], AsyncIterator[bytes]] | None = None,
        *,
        also: Scopes = (),
    ) -> AsyncIterator[aiohttp.ClientResponse]:
        """A single request, logged in if the registry asks for a login. Raises RegistryError for a status of 400 or
        more, Upstream for an unreachable registry.

        Args:
            data: the body, or what gives the body afresh: it is sent again after a login or a redirect.
            also: rights beyond the common rights of the session.
        """
        scopes = (*self._scopes, *also)
        tried: set[URL] = set()  # the origins whose challenge this request has answered
        redirects = 0
        while True:
            authorization = self._authorization_for(url)
            used = authorization.header_for(scopes) if authorization is not None else ""
            body = data() if callable(data) else data
            async with self._send(method, url, headers, body, used) as response:
                if callable(data) and response.status in _REDIRECT_STATUSES:
                    redirects += 1
                    url = _redirect_target(response, redirects)
                    if response.status == 303:  # the body has arrived, and the result is elsewhere
                        method = "GET"
                        headers = None
                        data = None
                    continue
                if response.status < 400:
                    yield response
                    return
                challenges = response.headers.getall("WWW-Authenticate", [])
                is_new = response.url.origin() not in tried and len(tried) < _REDIRECTS_MAX
                if response.status != 401 or not is_new or response.method != method:
                    raise await error_of(response)
                if not is_same_origin(response.url, url):
                    # A redirect drops the header, so the request is repeated where the challenge came from.
                    url = response.url
                    if self._authorization_for(url) is not None and authorization is self.authorization:
                        tried.add(self.endpoint.base.origin())
                        continue
                authorization = self._authorization_for(url) or self._authorize_redirect(url, challenges)
                if authorization is None:
                    raise await error_of(response)
            tried.add(url.origin())
            assert self._session is not None
            await authorization.log_in(self._session, self._tls, challenges, scopes, used)

    def _authorization_for(self, url: URL) -> Authorization | None:
        """Blob uploads and redirects may lead elsewhere: each origin gets only the tokens that it has asked for."""
        return self.authorization if is_same_origin(url, self.endpoint.base) else self._redirected.get(url.origin())

    def _authorize_redirect(self, url: URL, challenges: Sequence[str]) -> Authorization | None:
        """Begin with another origin: anonymously, unless the login names it. None if that can't succeed."""
        encrypted = "https" in (self.endpoint.base.scheme, url.scheme)
        login = self._own_login
        named = login.serveraddress.rpartition("://")[2].partition("/")[0] if login is not None else ""
        if named != url.host_port_subcomponent or (encrypted and url.scheme != "https"):
            login = None
        scheme, fields = first_known(challenges)
        if scheme != "bearer" and login is None:
            return None
        # The repository can have another name there.
        authorization = Authorization(
            login, self._scopes, host=url.host, encrypted=encrypted, renamed=fields.get("scope", "").split()
        )
        self._redirected[url.origin()] = authorization
        return authorization

    @asynccontextmanager
    async def _send(
        self, method: str, url: URL, headers: Mapping[str, str] | None, data: Any, authorization: str
    ) -> AsyncIterator[aiohttp.ClientResponse]:
        assert self._session is not None, "use `async with`"
        sent = dict(self._config.headers) if is_same_origin(url, self.endpoint.base) else {}
        sent.update(headers or {})
        if authorization:
            sent["Authorization"] = authorization
        timeout = silence(None if method == "PUT" else self._config.response_s)
        is_stream = isinstance(data, AsyncIterator)  # aiohttp can't send it twice, so `request` follows its redirects
        try:
            async with self._session.request(
                method, url, headers=sent, data=data, ssl=self._tls, timeout=timeout, allow_redirects=not is_stream
            ) as response:
                self._responded = True
                yield response
        except aiohttp.ClientConnectorError as error:
            where = url.origin() / "v2/"  # nothing was asked yet
            raise Upstream(f'Get "{where}": {describe_connection_error(error)}') from error
        except (aiohttp.ClientError, TimeoutError, UnicodeError) as error:
            raise Upstream(f'{method.capitalize()} "{url}": {str(error) or type(error).__name__}') from error

    async def run_with_retries[T](self, work: Callable[[], Awaitable[T]]) -> T:
        """Run `work` until success, a lasting failure, or the last attempt."""
        return await retry_transient(work, self._config, lambda: self._responded)

    # --- for pulls ---

    async def manifest(self, reference: str) -> tuple[bytes, str, str]:
        """Manifest or index by tag or digest: (its bytes, media type, digest). Raises RegistryError."""

        async def fetch() -> Document:
            async with self.request("GET", self.url(f"manifests/{reference}"), _MANIFESTS) as response:
                return await small_body(response, limits.MANIFEST_MAX, "manifest"), response.content_type

        digest = ""
        if self._cache is not None:
            # A HEAD is not counted. It resolves a tag, and proves that this session may read the repository.
            digest = reference if is_digest(reference) and self._is_admitted else await self.digest_of(reference)
        raw, media_type = await self._fetch_cached("manifests/", digest, fetch)
        digest = digest_of(raw)
        if reference.startswith("sha256:") and digest != reference:
            raise Upstream(f"manifest verification failed for digest {reference}")
        return raw, media_type, digest

    @property
    def _is_admitted(self) -> bool:
        return any(head.digest for head in self._heads.values())

    async def _fetch_cached(self, kind: str, digest: str, fetch: Callable[[], Awaitable[Document]]) -> Document:
        if self._cache is None or not digest or not self._is_admitted:
            return await self.run_with_retries(fetch)
        return await self._cache.get(str(self.url(kind)), digest, lambda: self.run_with_retries(fetch))

    async def head_manifest(self, reference: str) -> ManifestHead:
        """Ask about a manifest or index, which costs nothing where pulls are counted. A session asks once."""

        async def ask() -> ManifestHead:
            try:
                async with self.request("HEAD", self.url(f"manifests/{reference}"), _MANIFESTS) as response:
                    digest = response.headers.get("Docker-Content-Digest", "")
                    if not is_digest(digest):
                        return ManifestHead()
                    return ManifestHead(digest, response.content_type, response.content_length or 0)
            except RegistryError:
                return ManifestHead()  # only the response to a GET has the reason
            except Upstream as error:
                # Simple web servers hang up on a HEAD, or send a body with the response. A GET works there.
                if not isinstance(error.__cause__, aiohttp.ClientResponseError | aiohttp.ServerDisconnectedError):
                    raise
                return ManifestHead()

        if reference not in self._heads:
            self._heads[reference] = await self.run_with_retries(ask)
        return self._heads[reference]

    async def digest_of(self, reference: str) -> str:
        """The digest of `head_manifest`."""
        return (await self.head_manifest(reference)).digest

    async def small_blob(self, digest: str, size_max: int) -> bytes:
        """A small blob, verified."""

        async def fetch() -> Document:
            async with self.request("GET", self.url(f"blobs/{digest}")) as response:
                return await small_body(response, size_max, "blob"), ""

        raw, _ = await self._fetch_cached("blobs/", digest, fetch)
        if digest_of(raw) != digest:
            raise Upstream(f"filesystem layer verification failed for digest {digest}")
        return raw

    @asynccontextmanager
    async def open_blob(self, digest: str, offset: int) -> AsyncIterator[tuple[aiohttp.StreamReader, int]]:
        """A blob's bytes from `offset`, and where the response really begins (0 when ranges are not supported)."""
        headers = {"Range": f"bytes={offset}-"} if offset else {}
        async with self.request("GET", self.url(f"blobs/{digest}"), headers) as response:
            yield response.content, offset if response.status == 206 else 0

    # --- for pushes ---

    async def check(self) -> None:
        """Raises Upstream unless a registry answers. Called before anything is reported or sent."""

        async def ask() -> None:
            base = str(self.endpoint.base).rstrip("/")
            async with self.request("GET", URL(f"{base}/v2/")):
                pass

        await self.run_with_retries(ask)

    async def has_blob(self, digest: str) -> bool:
        """Whether the repository has a blob already."""
        try:
            async with self.request("HEAD", self.url(f"blobs/{digest}")):
                return True
        except RegistryError as error:
            if error.status == 404:
                return False
            raise

    async def upload(
        self, digest: str, size: int, content: Callable[[], AsyncIterator[bytes]], elsewhere: str = ""
    ) -> bool:
        """Upload a blob; `content` gives its bytes afresh for each attempt.

        Args:
            elsewhere: a repository of the same registry, from which the registry may take the blob.

        Returns: False if the registry did so, and nothing was sent.
        """

        async def send() -> bool:
            where = await self._mount(digest, elsewhere) if elsewhere else await self._begin_upload({})
            if where is None:
                return False
            headers = {"Content-Type": "application/octet-stream", "Content-Length": str(size)}
            async with self.request("PUT", with_digest(where, digest), headers, content):
                return True

        return await self.run_with_retries(send)

    async def _mount(self, digest: str, elsewhere: str) -> URL | None:
        """Ask for a blob of another repository. Returns the address for an upload if the registry refuses, for whatever
        reason."""
        try:
            return await self._begin_upload(
                {"mount": digest, "from": elsewhere}, also=(f"repository:{elsewhere}:pull",)
            )
        except (RegistryError, Unauthorized) as error:
            log.info("blob is uploaded: its registry does not mount it from=%s reason=%s", elsewhere, error)
            return await self._begin_upload({})

    async def _begin_upload(self, query: Mapping[str, str], also: Scopes = ()) -> URL | None:
        """The address for the upload; None if the registry has the blob now."""
        start = self.url("blobs/uploads/").update_query(query)
        async with self.request("POST", start, {"Content-Length": "0"}, also=also) as response:
            if response.status == 201 and query:
                return None
            location = response.headers.get("Location", "")
            if not location:
                raise Upstream(f"{start}: the registry does not say where to upload")
            return response.url.join(address_of(location))

    async def put_manifest(self, tag: str, raw: bytes, media_type: str) -> str:
        """Publish a manifest under a tag; returns its digest."""

        async def send() -> None:
            async with self.request("PUT", self.url(f"manifests/{tag}"), {"Content-Type": media_type}, raw):
                pass

        await self.run_with_retries(send)
        return digest_of(raw)

    async def tags(self) -> list[str]:
        """All tags of the repository, page by page."""
        tags: list[str] = []
        url: URL | None = self.url("tags/list")
        pages = 0
        while url is not None:
            pages += 1
            if pages > limits.PAGES_MAX or len(tags) > limits.TAGS_MAX:
                raise Upstream(f"{self._path} has too many tags to list them all")
            async with self.request("GET", url) as response:
                body = documents.decode(await small_body(response, limits.MANIFEST_MAX, "tag list"), _Tags, "tag list")
                tags += body.tags
                link = response.links.get("next")
                url = response.url.join(URL(str(link["url"]))) if link else None
        return tags


def silence(longest_s: float | None) -> aiohttp.ClientTimeout:
    """A transfer may take any time, but a server says something within `longest_s`."""
    return aiohttp.ClientTimeout(total=None, sock_connect=_CONNECT_TIMEOUT_S, sock_read=longest_s)


def _watched_socket(address: aiohttp.AddrInfoType) -> socket.socket:
    """A socket that notices a dead registry, however long the response may take."""
    family, kind, protocol, *_ = address
    sock = socket.socket(family, kind, protocol)
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, _PROBE_EVERY_S)
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, _PROBE_EVERY_S)
    return sock


class _Tags(msgspec.Struct):
    tags: list[str] = []
