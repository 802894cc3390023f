"""The password hashes for basic authentication. Like certificates, they are in files that outlast a restart of the
daemon, and not a reboot."""

from collections.abc import Sequence
from pathlib import Path

from api.types.httpproxy import HttpUsers
from worker.engine.networks.httpproxy.desired import TOKEN


class UserFiles:
    def __init__(self, directory: Path) -> None:
        self._directory = directory / "users"
        self.lines = {path.stem: path.read_text() for path in self._directory.glob("*.txt")}
        """By secret id."""

    def is_current(self, users: Sequence[HttpUsers]) -> bool:
        """Whether `write` would change nothing."""
        return self.lines == self._lines_by_secret(users)

    def write(self, users: Sequence[HttpUsers]) -> None:
        """Keep exactly these. One without lines comes from the stored state, and keeps its file. Blocking."""
        wanted = self._lines_by_secret(users)
        self._directory.mkdir(mode=0o700, exist_ok=True)
        for secret_id in self.lines.keys() - wanted.keys():
            (self._directory / f"{secret_id}.txt").unlink(missing_ok=True)
        for secret_id in wanted.keys() - self.lines.keys():
            (self._directory / "new").write_text(wanted[secret_id])
            (self._directory / "new").rename(self._directory / f"{secret_id}.txt")
        self.lines = wanted

    def _lines_by_secret(self, users: Sequence[HttpUsers]) -> dict[str, str]:
        pairs = ((user.id, user.lines or self.lines.get(user.id, "")) for user in users if TOKEN.fullmatch(user.id))
        return {secret_id: lines for secret_id, lines in pairs if lines}
