"""Roles of API clients, and the client certificates that a swarm issues (docs/reference/roles.md)."""

from __future__ import annotations

import base64
import hashlib
from typing import Final

from api.types.base import Api, Record
from api.types.ca import RootCA
from api.types.network import NetworkCreate
from api.types.objects import Meta
from api.types.swarm import ServiceSpec

ACCESS_PORT: Final = 2378
"""On managers, for those clients. 2376 stays free for the users' own CAs."""
ADMIN: Final = "admin"
READER: Final = "reader"
STACK: Final = "stack"
STACK_UNIT: Final = "shoal:stack"
"""Earlier releases give no access to a certificate with this organizational unit."""
READER_UNIT: Final = "shoal:reader"
"""The organizational unit of a reader's certificate."""
ROLE_LABEL: Final = "shoal.client.role"
"""Among the labels in `GET /info`, which the docker CLI prints: the role of a reader, or of a certificate's holder."""
DAYS: Final = 365
ROLE_HEADER: Final = "X-Shoal-Role"
"""The role of the client for whom a request is sent. It can only lower the sender's own role."""
CLIENT_HEADER: Final = "X-Shoal-Client"
"""In a forwarded request: the percent-encoded name of that client."""
CERTIFICATE_HEADER: Final = "X-Shoal-Certificate"
"""In a forwarded request: the `fingerprint` of the client's certificate, if `shoal access` has issued it."""
CERTIFICATE_LABEL: Final = "com.docker.stack.certificate"
"""The same, on the service of a `shoal run`."""
REVOCATIONS_SERVICE: Final = "revocations"
NO_LEADER: Final = (
    "this manager has no contact with a leader, or its disk is too slow, so it cannot check the client certificate. "
    "Use another manager, or this host's own socket"
)
"""The one refusal of a client that passes by itself."""


class VersionKey(Api, kw_only=True):
    """The response of `POST /swarm/version-key`."""

    key: bytes
    names: dict[str, str] = {}
    """The versions that the requested stack has, by `api.rules.labels.references.compute_fingerprint`. A stack's
    certificate has another key than administrators, and both must find the same version."""


class ClientAuthority(Record, frozen=True, kw_only=True):
    """The CA of the clients, and of the managers towards them. It exists while there is a client. It is not the nodes'
    CA, so no node's certificate opens the API, and a rotation of the root locks nobody out."""

    id: str = "ca"
    meta: Meta = Meta()
    root: RootCA = RootCA()


class ApiClient(Record, frozen=True, kw_only=True):
    """A certificate is valid only while its record exists."""

    id: str
    """The client's name."""
    meta: Meta = Meta()
    role: str
    certificate_pem: bytes
    expires_at: int
    address: str
    """At which it reaches a manager. The managers' certificates must have it."""
    stack: str = ""
    """For the role `STACK`, as `api.rules.access.grants.Scope.stacks`."""
    grants: list[str] = []
    suspended_expiry: int = 0
    """After a restore, until an administrator resumes the certificate: the `expires_at` that it then gets back. That
    field is 0 meanwhile, so earlier releases refuse the certificate too."""
    includes_prefix: bool = False
    """As in `Scope`. Certificates from before release 0.7.0 lack it, so that an upgrade gives them no further stack."""

    @property
    def fingerprint(self) -> str:
        return fingerprint(base64.b64decode(self.certificate_pem.split(b"-----")[2]))


def fingerprint(der: bytes) -> str:
    """Identifies a certificate. Its name does not, because a later one may get it."""
    return hashlib.sha256(der).hexdigest()


class Revocations(Record, frozen=True, kw_only=True):
    """From a manager to a node, which returns it once it has ended the execs of these certificates."""

    fingerprints: list[str] = []


class ClientBody(Api, kw_only=True):
    """Of `POST /swarm/access/{name}`."""

    role: str = ""
    request: str = ""
    """A certificate signing request, so the private key stays with the caller."""
    address: str = ""
    days: int = DAYS
    stack: str = ""
    grants: list[str] = []


class GrantsBody(Api, kw_only=True):
    """Of `POST /swarm/access/{name}/grants`."""

    allow: list[str] = []
    deny: list[str] = []


class StackNeeds(Api, kw_only=True):
    """The response of `GET /swarm/stacks/{name}/grants`, by service or network."""

    grants: dict[str, list[str]] = {}
    withheld: dict[str, list[str]] = {}
    """What equals root, or cannot be granted."""


class PlannedBuild(Api, kw_only=True):
    tags: list[str] = []
    dockerfile: str = ""
    """Its text; empty if the client does not have it."""
    target: str = ""
    arguments: dict[str, str] = {}
    contexts: list[str] = []
    """The names of further contexts, which replace the images of those names."""
    network: str = ""


class GrantCheck(Api, kw_only=True):
    """The body of `POST /swarm/stacks/{name}/grant-check`: a deployment before its build."""

    services: list[ServiceSpec] = []
    networks: list[NetworkCreate] = []
    builds: list[PlannedBuild] = []


class IssuedCertificate(Api, kw_only=True):
    certificate: str
    ca_certificate: str
    warnings: list[str] = []


class ClientView(Api, kw_only=True):
    name: str
    role: str
    address: str
    created_at: str
    expires_at: str
    expired: bool
    suspended: bool = False
    """It is refused since a restore, because the backup lacks later revocations."""
    stack: str = ""
    grants: list[str] = []
