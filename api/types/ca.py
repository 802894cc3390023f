"""The swarm's root CA, its rotation, and the join tokens. `objects.Cluster` stores them."""

from __future__ import annotations

from api.types.base import Record


class JoinTokens(Record, frozen=True, kw_only=True):
    worker: str = ""
    manager: str = ""


class RootCA(Record, frozen=True, kw_only=True):
    certificate_pem: bytes = b""
    key_pem: bytes = b""
    """Empty when an external CA signs."""


class Signer(Record, frozen=True, kw_only=True):
    """A signer of nodes' certificates, as shown by the API."""

    trusted_pem: bytes
    """The root trusted by the swarm's nodes."""
    subject: bytes
    """DER, as in the certificate; so is the key."""
    public_key: bytes


class RootRotation(Record, frozen=True, kw_only=True):
    """The root is being replaced (ca/rotation.py)."""

    root_ca: RootCA = RootCA()
    """The new root: signs already."""
    cross_signed_pem: bytes = b""
    """The new root's key, certified by the old root."""
    began: int = 0
    """Nanoseconds since the epoch."""
