"""Records of execs: a small file for each exec, below the exec root. A restarted daemon finds its execs by these files.

The files are as durable as the processes: both outlive the daemon, not the machine. A file is replaced whole.
"""

import logging
from pathlib import Path

import msgspec

from api.types.base import Record
from api.types.exec import ExecBody
from base import decoding

log = logging.getLogger(__name__)


class ExecRecord(Record, frozen=True, kw_only=True):
    """An exec."""

    id: str
    container_id: str
    body: ExecBody
    command: list[str]
    started: bool = False
    exit_code: int | None = None
    """None until the exec has ended."""
    pid: int = 0
    certificate: str = ""
    """The fingerprint of its client's, if `shoal access` has issued that."""


class ExecRecords:
    """The files. Blocking: call from a thread."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory

    def load(self) -> list[ExecRecord]:
        """All readable records. Files torn by a crash are removed."""
        self._directory.mkdir(parents=True, exist_ok=True, mode=0o700)
        loaded = []
        for file in sorted(self._directory.iterdir()):
            try:
                loaded.append(decoding.from_msgpack(file.read_bytes(), ExecRecord))
            except (OSError, msgspec.MsgspecError) as error:
                log.warning("record of an exec can't be read file=%s error=%s", file, error)
                file.unlink(missing_ok=True)
        return loaded

    def save(self, record: ExecRecord) -> None:
        """Raises OSError."""
        self._directory.mkdir(parents=True, exist_ok=True, mode=0o700)
        temporary = self._directory / f".{record.id}"
        temporary.write_bytes(msgspec.msgpack.encode(record))
        temporary.rename(self._directory / record.id)

    def remove(self, ids: list[str]) -> None:
        """Idempotent."""
        for exec_id in ids:
            (self._directory / exec_id).unlink(missing_ok=True)
