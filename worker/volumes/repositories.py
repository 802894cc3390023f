"""Remembers the ID of each backup repository, so that an empty mount point never passes for a new repository."""

import asyncio
import socket
from pathlib import Path

import msgspec

from api.errors import Conflict
from api.types.volumeorders import BackupOrder
from base import decoding
from base.atomicfile import write_durably
from base.supervise import to_its_end


class KnownRepositories:
    """The leader knows the repositories of services. This file also covers removed services and manual backups.

    It has the last ID under the location, and each ID that was ever accepted there under `_repository_key`: disks may
    take turns at one mount point.
    """

    def __init__(self, path: Path) -> None:
        self._path = path
        self._writing = asyncio.Lock()

    def _read(self) -> dict[str, str]:
        try:
            return decoding.from_json(self._path.read_bytes(), dict[str, str])
        except FileNotFoundError:
            return {}
        except msgspec.DecodeError as error:
            raise Conflict(f"{self._path} on node {socket.gethostname()} is damaged: {error}") from None

    def was_used_before(self, order: BackupOrder) -> bool:
        """Whether an earlier backup has used a repository at the order's location."""
        return bool(order.repository_id or order.repository_exists or order.repository.location in self._read())

    def check(self, order: BackupOrder, repository_id: str | None) -> None:
        """`repository_id`: the ID of the repository at the order's location. Raises Conflict unless it is the expected
        one."""
        location = order.repository.location
        known = self._read()
        expected = order.repository_id or known.get(location)
        if (
            repository_id is not None
            and expected is not None
            and {_repository_key(location, repository_id), _repository_key(location, expected)} <= known.keys()
        ):
            return
        if order.new_repository or (
            repository_id == expected if expected else repository_id or not order.repository_exists
        ):
            return
        state = "is missing" if repository_id is None else "is not the repository of the earlier backups"
        raise Conflict(
            f"backup repository {location} {state} on node {socket.gethostname()}. Check that its storage is mounted. "
            "If the change is intended, run shoal volume backup SERVICE --new-repository once"
        )

    async def remember(self, location: str, repository_id: str) -> None:
        async with self._writing:
            known = self._read()
            accepted = {repository_id, known.get(location, repository_id)}
            updated = (
                known
                | {_repository_key(location, accepted_id): accepted_id for accepted_id in accepted}
                | {location: repository_id}
            )
            if updated != known:
                self._path.parent.mkdir(mode=0o700, exist_ok=True)
                content = msgspec.json.encode(updated)
                await to_its_end(asyncio.to_thread(write_durably, self._path, content))


def _repository_key(location: str, repository_id: str) -> str:
    return f"{repository_id} {location}"
