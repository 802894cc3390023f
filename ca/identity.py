"""This node's identity: certificate, key and root, and the directory with their files.

`<data-root>/swarm/certificates/` holds `swarm-node.crt`, `swarm-node.key` and `swarm-root-ca.crt`, mode 0600. Mirror
copies are in `certificates.copy/`, and `load` chooses matching files from both. A crash during a replacement always
leaves a certificate with its key (and the certificate for renewal in the same file): the new key is laid beside the old
key, the certificate's rename is the commit, and `load` finishes an interrupted replacement.
"""

from dataclasses import dataclass, field
from datetime import datetime
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding
from cryptography.x509.oid import NameOID

from api.errors import ShoalError, Unauthorized
from base.atomicfile import sync_directory, write_durably
from base.clock import NS
from base.mirroredfile import MirroredFile
from ca.autolock import KeySealer
from ca.certificates import BACKDATE_NS, ROLE_PREFIX, is_authority, matches_key
from ca.rotation import issuer_among
from ca.tokens import root_digest

_PEM_END = b"-----END CERTIFICATE-----"
CERTIFICATE, KEY, NEXT_KEY, ROOT = "swarm-node.crt", "swarm-node.key", "swarm-node.key.next", "swarm-root-ca.crt"


@dataclass(frozen=True)
class Identity:
    """A node's proof of being itself."""

    node_id: str
    role: str
    """`worker` or `manager`."""
    cluster_id: str
    certificate_pem: bytes
    key_pem: bytes = field(repr=False)
    root_pem: bytes = b""
    renewal_pem: bytes = b""
    """For the same key; see `ca.certificates.issue_renewal`."""
    intermediates_pem: bytes = b""
    """Shown along with either; see `ca.rotation`."""

    @classmethod
    def from_pem(
        cls,
        certificate_pem: bytes,
        key_pem: bytes,
        root_pem: bytes,
        renewal_pem: bytes = b"",
        intermediates_pem: bytes = b"",
    ) -> Identity:
        """Read id, role and cluster from the certificate. Raises ValueError for any other certificate than a node's."""
        subject = x509.load_pem_x509_certificate(certificate_pem).subject
        values = [
            str(attribute.value)
            for oid in (NameOID.COMMON_NAME, NameOID.ORGANIZATIONAL_UNIT_NAME, NameOID.ORGANIZATION_NAME)
            for attribute in subject.get_attributes_for_oid(oid)
        ]
        if len(values) != 3 or not values[1].startswith(ROLE_PREFIX):
            raise ValueError("not a node certificate")
        role = values[1].removeprefix(ROLE_PREFIX)
        names = (values[0], role, values[2])
        return cls(*names, certificate_pem, key_pem, root_pem, renewal_pem, intermediates_pem)

    @property
    def shown_pem(self) -> bytes:
        """A client's chain: its certificate, and the intermediate certificates for a manager without knowledge of the
        signer."""
        return self.certificate_pem + self.intermediates_pem

    @property
    def chain_pem(self) -> bytes:
        """A server's chain: also the roots, so a joiner can recognise its root by digest."""
        return self.shown_pem + self.root_pem

    @property
    def root_digest(self) -> str:
        """The digest of the certificate's own signer; empty if the signer is none of our roots."""
        issuer = issuer_among(self.root_pem, self.certificate_pem)
        return root_digest(issuer.public_bytes(Encoding.PEM)) if issuer is not None else ""

    @property
    def issued_ns(self) -> int:
        """The time of the certificate's creation (not the backdated start of its validity)."""
        certificate = x509.load_pem_x509_certificate(self.certificate_pem)
        return int(certificate.not_valid_before_utc.timestamp()) * NS + BACKDATE_NS

    @property
    def expires_ns(self) -> int:
        certificate = x509.load_pem_x509_certificate(self.certificate_pem)
        return int(certificate.not_valid_after_utc.timestamp()) * NS


def _split_pem_blocks(pem: bytes) -> list[bytes]:
    return [part.lstrip(b"\n") + _PEM_END + b"\n" for part in pem.split(_PEM_END)[:-1]]


def split_bundle(pem: bytes) -> frozenset[bytes]:
    """The certificates of a bundle, each in PEM, to compare bundles."""
    return frozenset(_split_pem_blocks(pem))


def _split_identity_pem(pem: bytes) -> tuple[bytes, bytes, bytes]:
    """The node's certificate, the certificate for renewal, and the intermediate certificates (both maybe empty)."""
    parts = _split_pem_blocks(pem)
    kinds = [is_authority(x509.load_pem_x509_certificate(part)) for part in parts]
    renewal = [part for part, above in zip(parts[1:], kinds[1:], strict=True) if not above]
    intermediates = [part for part, above in zip(parts[1:], kinds[1:], strict=True) if above]
    return b"".join(parts[:1]), b"".join(renewal), b"".join(intermediates)


class IdentityStore:
    """The certificates directory."""

    def __init__(self, directory: Path, sealer: KeySealer | None = None) -> None:
        """`sealer`: seals the key, if the swarm has autolock."""
        self._directory = directory
        self._sealer = sealer or KeySealer(directory)
        self._certificate = MirroredFile.beside(directory, CERTIFICATE)
        self._key = MirroredFile.beside(directory, KEY)
        self._root = MirroredFile.beside(directory, ROOT)

    def save(self, identity: Identity) -> None:
        """Durable on return."""
        certificates = identity.certificate_pem + identity.renewal_pem + identity.intermediates_pem
        key = self._sealer.seal(identity.key_pem)
        if self._sealer.open_now:  # a crash must not leave a plain key beside a sealed key
            write_durably(self._key.second, key)
        write_durably(self._directory / ROOT, identity.root_pem)
        write_durably(self._directory / NEXT_KEY, key)
        write_durably(self._directory / CERTIFICATE, certificates)
        (self._directory / NEXT_KEY).rename(self._directory / KEY)
        sync_directory(self._directory)
        write_durably(self._key.second, key)
        write_durably(self._root.second, identity.root_pem)
        write_durably(self._certificate.second, certificates)

    def save_roots(self, roots_pem: bytes) -> None:
        """Trust these roots from now on. They include the signer of the node's certificate. Durable on return."""
        self._root.write(roots_pem)

    def load(self) -> Identity | None:
        """The newest complete identity; None without any. A lost or damaged file is restored from its mirror copy.

        Raises ValueError for files that don't match, Unauthorized while the key is locked.
        """
        shown = sorted(filter(_is_whole, self._certificate.contents()), key=_issue_time_of, reverse=True)
        if not shown:
            if self._certificate.there:
                raise ValueError(f"{self._certificate.first} is damaged")
            return None
        for pem in shown:
            certificate, renewal, intermediates = _split_identity_pem(pem)
            stored = self._key_of(certificate)
            if stored is None:
                continue
            root = self._root_of(certificate)
            self._certificate.repair(pem)
            self._root.repair(root)
            self._key.repair(stored, keep=False)
            (self._directory / NEXT_KEY).unlink(missing_ok=True)
            return Identity.from_pem(certificate, self._sealer.unseal(stored), root, renewal, intermediates)
        raise ValueError(f"{self._key.first} is missing or damaged: there is no key for the node certificate")

    def _key_of(self, certificate: bytes) -> bytes | None:
        """The stored key of a certificate. Raises Unauthorized while the key is locked."""
        first, *second = self._key.contents() if self._key.first.exists() else (b"", *self._key.contents())
        following = self._directory / NEXT_KEY
        for stored in (first, following.read_bytes() if following.exists() else b"", *second):
            try:
                if stored and matches_key(certificate, self._sealer.unseal(stored)):
                    return stored
            except Unauthorized:
                if self._sealer.locked:
                    raise
            except ShoalError, ValueError:
                continue  # damaged
        return None

    def _root_of(self, certificate: bytes) -> bytes:
        """The roots to trust: a copy with the certificate's own signer, if there is any."""
        readable = [pem for pem in self._root.contents() if _is_whole(pem)]
        if not readable:
            raise ValueError(f"{self._root.first} is missing or damaged")
        return next((pem for pem in readable if issuer_among(pem, certificate) is not None), readable[0])

    def remove(self) -> None:
        """Forget the identity (`docker swarm leave`)."""
        for file in (self._certificate, self._key, self._root):
            file.remove()
        (self._directory / NEXT_KEY).unlink(missing_ok=True)


def _is_whole(pem: bytes) -> bool:
    """Whether the text consists of complete certificates."""
    try:
        return bool(x509.load_pem_x509_certificates(pem)) and not pem.rpartition(_PEM_END)[2].strip()
    except ValueError:
        return False


def _issue_time_of(pem: bytes) -> datetime:
    """The creation time of the first certificate."""
    return x509.load_pem_x509_certificate(pem).not_valid_before_utc
