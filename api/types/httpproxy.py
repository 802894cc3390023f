"""The HTTP proxy (docs/reference/http-proxy.md): what managers store and send to nodes, and what the API returns."""

from __future__ import annotations

from typing import Final

from api.types.base import Api, Record
from api.types.objects import Meta

CONFIG_ID: Final = "http"
"""The id of the only `HttpConfig`."""
SET_PUBLIC_CA: Final = "shoal http set --acme-directory https://acme-v02.api.letsencrypt.org/directory --accept-terms"
"""The command that chooses Let's Encrypt."""
WAIT_S: Final = 75
"""How long a request waits for a task."""
HOLD_S: Final = 120
"""For this long after a route has lost its last task, its requests wait. Later ones get a 503 at once."""

# --- sent to nodes ----------------------------------------------------------------------------------------------------


class HttpListeners(Record, frozen=True, kw_only=True):
    """How a node's proxy accepts connections."""

    http_port: int = 80
    https_port: int = 443
    trusted_proxies: list[str] = []
    """Subnets of clients whose X-Forwarded-* headers are kept."""
    access_log: bool = True
    proxy_protocol: list[str] = []
    """Subnets of load balancers that begin each connection with a header of the PROXY protocol."""

    def origin(self, host: str, *, tls: bool) -> str:
        """The start of a URL."""
        scheme, port, usual = ("https", self.https_port, 443) if tls else ("http", self.http_port, 80)
        return f"{scheme}://{host}" + ("" if port == usual else f":{port}")


class HttpBackend(Record, frozen=True, kw_only=True):
    """How the proxy connects to a task."""

    port: int
    h2c: bool = False


class HostCertificate(Record, frozen=True, kw_only=True):
    host: str
    id: str
    """A digest of the host name and of `pem`."""
    pem: bytes = b""
    """The chain and the private key. Nodes leave it out of their stored records."""

    def __repr__(self) -> str:
        return f"HostCertificate(host={self.host!r}, id={self.id!r})"


class ForwardAuth(Record, frozen=True, kw_only=True):
    service: str
    """Its name, in lower case."""
    path: str


class RateLimit(Record, frozen=True, kw_only=True):
    requests: int
    period_s: int


class HttpPolicy(Record, frozen=True, kw_only=True):
    """What the proxy does with the requests of a route (docs/reference/http-proxy.md)."""

    allow: tuple[str, ...] = ()
    """Subnets; empty: all clients."""
    users_secret: str = ""
    """The name of the secret for basic authentication."""
    forward_auth: ForwardAuth | None = None
    identity_headers: tuple[str, ...] = ()
    """Copied from the response of `forward_auth` to the request."""
    removed_headers: tuple[str, ...] = ()
    """Of clients' requests."""
    headers: tuple[tuple[str, str], ...] = ()
    """Of responses. An empty value removes the header."""
    redirect: str = ""
    strip_prefix: bool = False
    compress: bool = False
    maintenance: bool = False
    page_config: str = ""
    """The name of the config with the maintenance page."""
    rate_limit: RateLimit | None = None
    body_limit: int = 0
    preflight: bool = False
    """CORS preflight requests need no login."""
    stripped: tuple[str, ...] = ()
    """The prefixes that `strip_prefix` removes, if not the route's own."""

    @property
    def controls_access(self) -> bool:
        return bool(self.allow or self.users_secret or self.forward_auth)


class HttpUsers(Record, frozen=True, kw_only=True):
    """For basic authentication."""

    id: str
    """Of the secret."""
    lines: str = ""
    """`USER:HASH`. Nodes leave them out of their stored records."""

    def __repr__(self) -> str:
        return f"HttpUsers(id={self.id!r})"


class HttpRoute(Record, frozen=True, kw_only=True):
    """The requests that go to a service."""

    hosts: list[str]
    paths: list[str]
    """Prefixes, each with a slash at both ends."""
    backend: HttpBackend
    outdated_backends: dict[str, HttpBackend] = {}
    """By task id, for the tasks that were created with another port or protocol."""
    tls: bool = True
    sticky: bool = False
    certificates: list[HostCertificate] = []
    acme_thumbprint: str = ""
    """Of the ACME account's public key. With it a node can answer every HTTP-01 challenge for `hosts`."""
    priority: int = 0
    log: bool = True
    round_robin: bool = False
    """Tasks get equal shares of the requests. Otherwise the task with the fewest open requests gets the next one."""
    expects_tasks: bool = False
    """The service is neither stopped nor scaled to 0, so its requests may wait for a task. Not set in `routes`."""
    routes: list[HttpRoute] = []
    """All routes of a service that has several, or a policy. This record then has their hosts and certificates, and no
    paths: a node of release 0.2.0, which would ignore a policy, finds nothing to serve. The next fields are set only in
    this list."""
    name: str = ""
    policy: HttpPolicy | None = None
    users: HttpUsers | None = None
    """None if the policy's secret is missing or unusable."""
    page: bytes = b""

    @property
    def served(self) -> list[HttpRoute]:
        return self.routes or [self]


# --- stored by managers -----------------------------------------------------------------------------------------------


class AcmeSettings(Record, frozen=True, kw_only=True):
    directory: str = ""
    """Empty until the operator chooses a CA."""
    terms_accepted: bool = False
    email: str = ""
    ca_pem: bytes = b""
    """The roots for the connection to the directory; empty: the host's."""


class HttpConfig(Record, frozen=True, kw_only=True):
    """The operator's settings, and the keys that the leader creates on first use."""

    id: str
    meta: Meta = Meta()
    listeners: HttpListeners = HttpListeners()
    constraints: list[str] = []
    """The nodes that run the proxy; empty: all."""
    acme: AcmeSettings = AcmeSettings()
    acme_key_pem: bytes = b""
    acme_thumbprint: str = ""
    ca_certificate_pem: bytes = b""
    """Of the internal CA. It is not the CA of the nodes' certificates."""
    ca_key_pem: bytes = b""

    def __repr__(self) -> str:
        return f"HttpConfig(listeners={self.listeners!r})"


class HttpAccessControl(Record, frozen=True, kw_only=True):
    """Unused. Releases up to 0.9.0 stored it, and an unknown table would fail the load of a store."""

    id: str
    meta: Meta = Meta()


class AcmeOrder(Record, frozen=True, kw_only=True):
    """The attempts to get a certificate from one directory. A new leader continues from here."""

    directory: str
    """Or another `HttpCertificate.source`, to record its failures."""
    key_pem: bytes = b""
    """The key of the new certificate, stored before the order is placed."""
    url: str = ""
    """Of the open order, stored before its challenges are answered."""
    failures: int = 0
    error: str = ""
    retry_at: int = 0
    retry_after: int = 0
    """The CA has asked for no request before this time."""

    def __repr__(self) -> str:
        return f"AcmeOrder(url={self.url!r}, failures={self.failures})"


class HttpCertificate(Record, frozen=True, kw_only=True):
    """The certificate of a host name."""

    id: str
    """The host name."""
    meta: Meta = Meta()
    source: str = ""
    """Of `pem`: `internal`, `secret:ID`, or the URL of an ACME directory."""
    pem: bytes = b""
    """The chain and the private key; empty before the first certificate."""
    not_before: int = 0
    not_after: int = 0
    renewal_requested: bool = False
    order: AcmeOrder | None = None
    """Host names that are ordered together have the same key and URL."""
    renew_at: int = 0
    """In the window that the CA suggests (RFC 9773); 0 without one."""
    renewal_check_at: int = 0
    """When to ask the CA for that window; 0 before the first time."""

    def __repr__(self) -> str:
        return f"HttpCertificate(id={self.id!r}, source={self.source!r})"


# --- the API ----------------------------------------------------------------------------------------------------------


class HttpSettingsChange(Api, kw_only=True):
    """The body of `POST /swarm/http/settings`. An absent key keeps its value."""

    http_port: int | None = None
    https_port: int | None = None
    constraints: list[str] | None = None
    trusted_proxies: list[str] | None = None
    acme_directory: str | None = None
    acme_accept_terms: bool | None = None
    acme_email: str | None = None
    acme_ca_certificate: str | None = None
    access_log: bool | None = None
    proxy_protocol: list[str] | None = None


class CertificateReport(Api, kw_only=True):
    host: str
    state: str
    """`valid`, `expired` or `missing`."""
    not_after: str
    renews_at: str
    error: str
    """Why there is no certificate, or no new one."""
    retry_at: str
    tls: str = ""


class NamedRouteReport(Api, kw_only=True):
    name: str
    urls: list[str]
    port: int
    options: list[str]


class RouteReport(Api, kw_only=True):
    """The HTTP section of a service's status."""

    service: str
    urls: list[str]
    port: int
    tls: str
    certificates: list[CertificateReport]
    requests: int
    """The sum over all proxies since their start; likewise the next."""
    errors: int
    """Responses with a status of 500 or above."""
    unavailable: str = ""
    """Why requests get a 503, or wait."""
    holds_requests: bool = False
    """They wait in the proxy for the next task."""
    options: list[str] = []
    """The names of those in effect for the main route, such as `basic-auth`."""
    named_routes: list[NamedRouteReport] = []
    refuses: bool = False
    """The service has running tasks, and none accepts a proxy's connections."""
    task_errors: dict[str, int] = {}
    """By task ID: the responses with a 5xx that visitors got from it. It lacks Shoal's own checks, and tasks without
    such a response in the last hour."""


class ProxyReport(Api, kw_only=True):
    node: str
    state: str
    """`running`, `failed` or `unknown`."""
    error: str


class HttpReport(Api, kw_only=True):
    """The response of `GET /swarm/http`."""

    http_port: int
    https_port: int
    constraints: list[str]
    trusted_proxies: list[str]
    acme_directory: str
    acme_terms_accepted: bool
    acme_email: str
    routes: list[RouteReport]
    proxies: list[ProxyReport]
    access_log: bool = True
    proxy_protocol: list[str] = []


class InternalCa(Api, kw_only=True):
    """The response of `POST /swarm/http/ca`."""

    certificate: str
