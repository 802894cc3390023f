"""The files of `--tlscert`, `--tlskey` and `--tlscacert`, which SIGHUP reloads."""

import hashlib
import logging
from contextlib import suppress

from api.errors import InvalidArgument
from api.server import tls
from daemon.config.settings import Config

log = logging.getLogger(__name__)


class TlsFiles:
    """One per daemon."""

    def __init__(self, config: Config) -> None:
        self._is_used = config.tls or config.tlsverify
        ca_path = config.tlscacert if config.tlsverify else None
        self._paths = config.tlscert, config.tlskey, ca_path
        self._server: tls.ServerTls | None = None
        self._loaded = b""
        self._failure = ""

    def load(self) -> tls.ServerTls | None:
        """None without TLS. Raises InvalidArgument."""
        if self._is_used:
            self._loaded = self._digest_files()
            self._server = tls.ServerTls(tls.from_files(*self._paths))
        return self._server

    def reload(self) -> bool:
        """Whether changed files are in force now. The connections of revoked clients end."""
        digest = self._digest_files()
        self._failure = ""
        if self._server is None or digest == self._loaded:
            return False
        try:
            self._server.update(tls.from_files(*self._paths))
        except InvalidArgument as error:
            self._failure = f"the earlier TLS files stay in force: {error.message}"
            log.error("%s", self._failure)
            return False
        self._loaded = digest
        log.info("TLS files reloaded")
        return True

    def problems(self) -> list[str]:
        if self._server is None or self._digest_files() == self._loaded:
            return []
        return [self._failure or "the changed TLS files, with any revocations, wait for a reload (SIGHUP) of shoald"]

    def _digest_files(self) -> bytes:
        digest = hashlib.sha256()
        for path in filter(None, self._paths):
            with suppress(OSError):  # loading reports it
                digest.update(path.read_bytes())
        return digest.digest()
