"""Mutual TLS between two nodes, with their node certificates.

OpenSSL verifies the client. It cannot verify the server, because workers' certificates are issued for client
authentication only. So the client verifies the server's certificate itself, with the check that managers apply to
their callers, before it sends a request. The handshake still proves that the server has the certificate's key.
"""

import asyncio
import ssl
from functools import lru_cache

from cryptography import x509

from api.errors import Unauthorized
from api.rpc.server import Subject, subject_of
from api.rpc.swarm_methods import NODES
from base import libc
from ca.authorities import Authorities
from ca.identity import Identity


@lru_cache(maxsize=4)
def make_context(identity: Identity, *, server: bool) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER if server else ssl.PROTOCOL_TLS_CLIENT)
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    context.check_hostname = False
    context.verify_mode = ssl.CERT_REQUIRED if server else ssl.CERT_NONE
    if server:
        context.load_verify_locations(cadata=identity.root_pem.decode())
        context.num_tickets = 0
    # `ssl` reads keys only from files, and autolock keeps this key off the disk.
    with open(libc.memfd_create("node-key"), "wb", buffering=0) as file:
        file.write(identity.shown_pem + identity.key_pem)
        context.load_cert_chain(f"/proc/self/fd/{file.fileno()}")
    return context


def peer_certificate(writer: asyncio.StreamWriter) -> x509.Certificate:
    connection = writer.get_extra_info("ssl_object")
    der = connection.getpeercert(binary_form=True) if connection is not None else None
    if not der:
        raise Unauthorized("the peer sent no certificate")
    return x509.load_der_x509_certificate(der)


def node_of(certificate: x509.Certificate, identity: Identity) -> Subject:
    """The holder of a certificate. Raises Unauthorized unless that is a node of this swarm."""
    subject = subject_of(certificate)
    if subject.role not in NODES or subject.cluster_id != identity.cluster_id:
        raise Unauthorized("the peer is not a node of this swarm")
    return subject


def verify_server(certificate: x509.Certificate, chain_pem: bytes, identity: Identity, now_ns: int) -> None:
    """Raises Unauthorized unless the swarm's root CA issued the certificate, and it is valid now."""
    Authorities.root_only(identity.cluster_id, identity.root_pem).check(certificate, now_ns, chain_pem)
