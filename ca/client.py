"""Joining a swarm and renewing a certificate.

A join has three steps, and trusts nothing without proof:
1. read the server's certificates, without believing them, and find the root by the token's digest;
2. with this root as the only anchor, find out which join authority (worker or manager) the server accepts from us;
3. over gRPC with a certificate of this join authority, have a fresh public key signed, and check the result.

A connection that breaks before our request is made again, from step 1: the token may have been rotated since.
"""

import asyncio
import contextlib
import socket
import ssl
import tempfile
from collections.abc import Iterator, Sequence
from pathlib import Path

import grpc
from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding

from api.errors import Internal, InvalidArgument, ShoalError, Unauthorized, Unavailable
from api.rpc.client import call
from api.rpc.swarm_methods import CA_ISSUE
from api.types.dispatch import IssueCertificateRequest
from base.clock import Clock
from base.offload import Pool
from ca.certificates import (
    MANAGER,
    ROLES,
    WORKER,
    KeyPair,
    join_leaf,
    key_pem,
    matches_key,
    new_key,
    request,
)
from ca.identity import Identity
from ca.tls import MANAGER_NAME, open_channel
from ca.tokens import Token, parse_token, root_digest

HANDSHAKE_S = 5.0
"""For each TCP connection and TLS handshake while joining."""
ISSUE_S = 20.0
"""For a certificate; longer than a leader election."""
ATTEMPTS, PAUSE_S = 4, 0.25
"""Joins under load, or while a token is rotated, lose handshakes."""
INVALID_TOKEN = "invalid join token: a valid join token is necessary to join this cluster"
CHAIN_CERTIFICATES_MAX = 10
assert HANDSHAKE_S < ISSUE_S


class _Broken(Unavailable):
    """A server exists, but the connection broke before our request."""


async def join(addr: str, token: str, clock: Clock, availability: str = "") -> Identity:
    """Become a node of the swarm of the manager at `host:port`. The role is the token's.

    Raises:
        InvalidArgument: the token is malformed, of another cluster, or not (any longer) valid there.
        Unavailable: nobody answers at `addr`, or the swarm has no leader.
    """
    parsed = parse_token(token)
    for attempt in range(1, ATTEMPTS + 1):
        try:
            return await _join_through_manager(addr, parsed, clock, availability)
        except _Broken:
            if attempt == ATTEMPTS:
                raise
        await asyncio.sleep(PAUSE_S * attempt)
    raise AssertionError("the last attempt returns or raises")


async def _join_through_manager(addr: str, token: Token, clock: Clock, availability: str) -> Identity:
    pool = Pool("ca-join", 1)
    try:
        root_pem = await pool.run(fetch_root, addr, token.digest)
        leaf = await pool.run(_accepted_leaf, addr, token, root_pem, clock.now_ns())
    finally:
        pool.close()
    connection = open_channel(addr, leaf, root_pem)
    try:
        async with asyncio.timeout(HANDSHAKE_S):
            await connection.channel_ready()  # until then, failing handshakes are repeated
        return await _obtain_identity(connection, root_pem, availability)
    except TimeoutError:
        raise _Broken(f"{addr}: the connection was closed during the handshake") from None
    except Unauthorized:  # the token was rotated after its acceptance
        raise InvalidArgument(INVALID_TOKEN) from None
    finally:
        await connection.close(None)


async def renew(addr: str, identity: Identity, now_ns: int = 0) -> Identity:
    """A new certificate for a new key, with the same node id and the role requested by the swarm.

    Args:
        now_ns: the time; for an expired certificate, the certificate for renewal is shown instead.

    Raises: Unavailable, Forbidden (the node was removed), or any other error of the manager.
    """
    proof: Identity | KeyPair = identity
    if identity.renewal_pem and now_ns >= identity.expires_ns:
        proof = KeyPair(identity.renewal_pem + identity.intermediates_pem, identity.key_pem)
    connection = open_channel(addr, proof, identity.root_pem)
    try:
        fresh = await _obtain_identity(connection, identity.root_pem)
    finally:
        await connection.close(None)
    if (fresh.node_id, fresh.cluster_id) != (identity.node_id, identity.cluster_id):
        raise Internal("the manager issued a certificate for another node")
    return fresh


async def renew_any(addrs: Sequence[str], identity: Identity, now_ns: int = 0) -> Identity:
    """`renew` with the first manager that issues a certificate. Raises the error of the last manager, and Unavailable
    without any manager."""
    last: ShoalError = Unavailable("no manager is known")
    for addr in addrs:
        try:
            return await renew(addr, identity, now_ns)
        except ShoalError as error:
            last = error
    raise last


async def _obtain_identity(connection: grpc.aio.Channel, root_pem: bytes, availability: str = "") -> Identity:
    key = new_key()
    message = IssueCertificateRequest(csr_pem=request(key), availability=availability)
    response = await call(connection, CA_ISSUE, message, timeout=ISSUE_S)
    roots = response.root_ca_pem or root_pem  # the root may have been replaced; a known root has proven the manager
    try:
        identity = Identity.from_pem(
            response.certificate_pem, key_pem(key), roots, response.renewal_pem, response.intermediates_pem
        )
        if not identity.root_digest:
            raise ValueError("signed by an unknown CA")
    except ValueError as error:
        raise Internal("the manager responded with a certificate that its root did not sign") from error
    if not matches_key(identity.certificate_pem, identity.key_pem) or identity.role not in ROLES:
        raise Internal("the manager returned a certificate that is not for this node")
    return identity


# --- before gRPC: plain TLS, in a thread -------------------------------------------------------------------------


def fetch_root(addr: str, digest: str) -> bytes:
    """The root certificate (PEM) in a server's chain, recognised by `digest`. Blocks.

    Raises:
        InvalidArgument: the server has another root.
        Unavailable: nobody speaks TLS there.
    """
    context = _make_tls_context()
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    with _open_connection(addr, context, None) as connection:
        ders = connection.get_unverified_chain()
    actual_digest = ""
    for der in ders[:CHAIN_CERTIFICATES_MAX]:
        try:
            pem = x509.load_der_x509_certificate(der).public_bytes(Encoding.PEM)
        except ValueError as error:
            raise InvalidArgument(f"{addr} presented an invalid certificate") from error
        actual_digest = root_digest(pem)
        if actual_digest == digest:
            return pem
    raise InvalidArgument(f"remote CA does not match fingerprint. Expected: {digest}, got {actual_digest}")


def _accepted_leaf(addr: str, token: Token, root_pem: bytes, now_ns: int) -> KeyPair:
    """The join certificate accepted by the server: the worker authority's or the manager authority's. Blocks."""
    for role in (WORKER, MANAGER):
        leaf = join_leaf(token.secret, token.digest, role, now_ns)
        if _accepts(addr, leaf, root_pem):
            return leaf
    raise InvalidArgument(INVALID_TOKEN)


def _accepts(addr: str, leaf: KeyPair, root_pem: bytes) -> bool:
    """Whether the server accepts a handshake with this client certificate.

    In TLS 1.3 the client finishes first and learns of a refusal only by reading. After an accepted handshake, an HTTP/2
    server begins with SETTINGS of its own (RFC 9113 §3.4). We send nothing: unread data at a closing server would turn
    the server's alert into a reset.
    """
    context = _make_tls_context()
    context.load_verify_locations(cadata=root_pem.decode())
    with tempfile.TemporaryDirectory(prefix="shoal-join-") as directory:  # mode 0700, the key never outlives the call
        path = Path(directory) / "leaf.pem"
        path.write_bytes(leaf.certificate_pem + leaf.key_pem)
        context.load_cert_chain(path)
    with _open_connection(addr, context, MANAGER_NAME) as connection:
        try:
            return bool(connection.recv(1))
        except ssl.SSLError as error:
            # An alert is a response: the server did not take the certificate. A time-out is not.
            if isinstance(error, ssl.SSLEOFError):
                raise _Broken(f"{addr} closed the connection") from error
            return False
        except OSError as error:
            raise _Broken(f"{addr} did not respond: {error}") from error


def _make_tls_context() -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    context.set_alpn_protocols(["h2"])
    return context


@contextlib.contextmanager
def _open_connection(addr: str, context: ssl.SSLContext, name: str | None) -> Iterator[ssl.SSLSocket]:
    host, _, port = addr.rpartition(":")
    if not host or not port.isdecimal():
        raise InvalidArgument(f"remote address {addr!r} is not host:port")
    try:
        plain = socket.create_connection((host.strip("[]"), int(port)), timeout=HANDSHAKE_S)
    except (OSError, OverflowError) as error:
        raise Unavailable(f"{addr} is unreachable: {error}") from error
    with plain:
        try:
            connection = context.wrap_socket(plain, server_hostname=name)
        except ssl.SSLCertVerificationError as error:
            raise InvalidArgument(f"{addr} is not a manager of this swarm: {error.verify_message}") from error
        except OSError as error:
            raise _Broken(f"{addr}: TLS handshake failed: {error}") from error
        with connection:
            yield connection
