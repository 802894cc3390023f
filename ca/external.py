"""Certificates signed by an external CA with CloudFlare's cfssl protocol (v1.24 section 3.8, `ExternalCA`).

POST of `{"certificate_request", "subject", "hosts", "profile"?}` to the URL as configured; the response is `{"success":
true, "result": {"certificate"}}`. The CA must sign with the swarm's root. Its certificate is believed only with our
root's signature, the node's key, and the names that decide on rights.
"""

import asyncio
import logging
from collections.abc import Sequence
from typing import Any

import aiohttp
import msgspec
from cryptography import x509
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
from cryptography.x509.oid import NameOID

from api.errors import Unavailable
from api.rules.wording.logins import origin_of
from api.types.swarm import ExternalCA
from base import decoding
from base.tlsclient import system_context
from ca.certificates import ROLE_PREFIX

log = logging.getLogger(__name__)

ASK_S = 5.0
RESPONSE_BYTES_MAX = 64 * 1024


class _Result(msgspec.Struct, frozen=True, kw_only=True):
    certificate: str = ""


class _Response(msgspec.Struct, frozen=True, kw_only=True):
    success: bool = False
    result: _Result | None = None
    errors: list[Any] = []


async def sign(
    authorities: Sequence[ExternalCA], csr_pem: bytes, *, node_id: str, role: str, cluster_id: str, root_pem: bytes
) -> bytes:
    """A node's certificate, PEM, from the first CA with a correct answer.

    Raises Unavailable naming the last CA and the fault in its response.
    """
    unit = ROLE_PREFIX + role
    request: dict[str, Any] = {
        "certificate_request": csr_pem.decode(),
        "subject": {"CN": node_id, "names": [{"OU": unit, "O": cluster_id}]},
        "hosts": [node_id, unit],
    }
    last = "none is configured"
    for authority in authorities:
        profile = {"profile": authority.options["profile"]} if "profile" in authority.options else {}
        try:
            pem = await _request_signature(authority.url, request | profile)
            _check_issued_certificate(pem, csr_pem, [node_id, unit, cluster_id], root_pem)
            return pem
        except (aiohttp.ClientError, TimeoutError, msgspec.MsgspecError, ValueError) as error:
            # The text goes to the node that asked, and to its log. The URL can hold a login or a token.
            last = f"{origin_of(authority.url)}: {_describe_error(error)}"
            log.warning("external CA failed %s", last)
    raise Unavailable(f"no external CA signed the node's certificate: {last}")


def _describe_error(error: Exception) -> str:
    """Most of aiohttp's errors quote the URL; a failed connection names only host and port."""
    if isinstance(error, aiohttp.ClientError) and not isinstance(error, aiohttp.ClientConnectorError):
        return type(error).__name__
    return str(error) or type(error).__name__


async def _request_signature(url: str, request: dict[str, Any]) -> bytes:
    async with (
        asyncio.timeout(ASK_S),
        aiohttp.ClientSession() as session,
        session.post(url, json=request, ssl=await asyncio.to_thread(system_context)) as response,
    ):
        body = await response.content.read(RESPONSE_BYTES_MAX)
    reply = decoding.from_json(body, _Response)
    if not reply.success or reply.result is None:
        raise ValueError(f"refused with status {response.status}: {reply.errors}")
    return reply.result.certificate.encode()


def _check_issued_certificate(pem: bytes, csr_pem: bytes, names: Sequence[str], root_pem: bytes) -> None:
    """Raises ValueError."""
    certificate, request = x509.load_pem_x509_certificate(pem), x509.load_pem_x509_csr(csr_pem)
    try:
        certificate.verify_directly_issued_by(x509.load_pem_x509_certificate(root_pem))
    except InvalidSignature, TypeError, ValueError:
        raise ValueError("the certificate is not signed by the swarm's root") from None
    if _public_key_of(certificate) != _public_key_of(request):
        raise ValueError("the certificate is for another key")
    oids = (NameOID.COMMON_NAME, NameOID.ORGANIZATIONAL_UNIT_NAME, NameOID.ORGANIZATION_NAME)
    subject_values = [str(value.value) for oid in oids for value in certificate.subject.get_attributes_for_oid(oid)]
    if subject_values != list(names):
        raise ValueError(f"the certificate is for {subject_values}, not for {list(names)}")
    constraints = [
        extension.value for extension in certificate.extensions if isinstance(extension.value, x509.BasicConstraints)
    ]
    if any(constraint.ca for constraint in constraints):
        raise ValueError("the certificate is a CA certificate")
    hosts = [
        name
        for extension in certificate.extensions
        if isinstance(extension.value, x509.SubjectAlternativeName)
        for name in extension.value.get_values_for_type(x509.DNSName)
    ]
    if sorted(hosts) != sorted(names[:2]):
        raise ValueError("the certificate has other host names than the node's id and role")


def _public_key_of(bearer: x509.Certificate | x509.CertificateSigningRequest) -> bytes:
    return bearer.public_key().public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)
