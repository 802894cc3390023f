"""The proxy's certificates and private keys, as files that only root can read. They are below the exec root, so they
outlast a restart of the daemon, and not a reboot."""

import logging
import ssl
from collections.abc import Iterable
from pathlib import Path

from api.types.httpproxy import HostCertificate
from worker.engine.networks.httpproxy import config
from worker.engine.networks.httpproxy.desired import TOKEN

log = logging.getLogger(__name__)


class CertificateFiles:
    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self.ids = {path.stem for path in (directory / config.CERTIFICATE_DIRECTORY).glob("*.pem")}
        self.rejected: dict[str, str] = {}
        """Error messages by certificate id."""

    def is_current(self, certificates: Iterable[HostCertificate]) -> bool:
        """Whether `write` would change nothing."""
        known = self.ids | self.rejected.keys()
        return known == {certificate.id for certificate in certificates if certificate.pem or certificate.id in known}

    def write(self, certificates: Iterable[HostCertificate]) -> None:
        """Keep exactly these. One without `pem` comes from the stored state, and keeps its file. Blocking."""
        wanted = {certificate.id: certificate for certificate in certificates if TOKEN.fullmatch(certificate.id)}
        (self._directory / config.CERTIFICATE_DIRECTORY).mkdir(mode=0o700, exist_ok=True)
        for certificate in wanted.values():
            if certificate.pem and certificate.id not in self.ids and certificate.id not in self.rejected:
                self._validate_and_add(certificate)
        for certificate_id in self.ids - wanted.keys():
            (self._directory / config.certificate_file(certificate_id)).unlink(missing_ok=True)
        self.ids = self.ids & wanted.keys()
        self.rejected = {key: error for key, error in self.rejected.items() if key in wanted}

    def _validate_and_add(self, certificate: HostCertificate) -> None:
        """HAProxy does not start if OpenSSL rejects any certificate, so each is loaded here first."""
        temporary = self._directory / config.CERTIFICATE_DIRECTORY / "new"
        temporary.touch(mode=0o600)
        temporary.write_bytes(certificate.pem)
        try:
            ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER).load_cert_chain(temporary)
        except ssl.SSLError as error:
            temporary.unlink()
            message = f"OpenSSL rejects the certificate of {certificate.host}: {error.reason or error}"
            log.error(message)
            self.rejected = self.rejected | {certificate.id: message}
            return
        temporary.rename(self._directory / config.certificate_file(certificate.id))
        self.ids = self.ids | {certificate.id}
