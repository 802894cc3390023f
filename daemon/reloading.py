"""The settings in force, and how they differ from daemon.json."""

import logging
from collections.abc import Callable

from api.errors import ShoalError
from daemon.config.settings import RELOADED, Config, changed_field_names, merge_reloaded
from daemon.userns import apply_remapping

log = logging.getLogger(__name__)


class LiveSettings:
    def __init__(self, config: Config, read: Callable[[], Config]) -> None:
        """`read`: loads the flags and the file again."""
        self.config = config
        self._read = read
        self.pending: list[str] = []
        """A sentence for each change that the last reload could not apply."""

    def reload(self) -> bool:
        """Take over the settings that can change without a restart. Returns False if the file is invalid."""
        try:
            self.config, waiting = merge_reloaded(self.config, self._read_again())
        except ShoalError as error:
            why = error.message.replace("\n", "; ")
            log.error("failed to reload the configuration, keeping the old one error=%s", why)
            self.pending = [f"the last reload failed, so the earlier settings are in force: {why}"]
            return False
        log.info("configuration reloaded")
        if waiting:
            log.warning("changed settings need a restart to take effect settings=%s", ",".join(waiting))
        self.pending = [_describe_pending_restart(name) for name in waiting]
        return True

    def compare(self) -> list[str]:
        """As `pending`, but for the file as it is now, reloaded or not."""
        try:
            return [_describe_pending_restart(name) for name in changed_field_names(self.config, self._read_again())]
        except ShoalError as error:
            return [f"the changed settings are invalid, and not in force: {'; '.join(error.message.splitlines())}"]

    def _read_again(self) -> Config:
        """A changed `userns-remap` is not resolved, because that may create a user."""
        read = self._read()
        return apply_remapping(read) if read.userns_remap == self.config.userns_remap else read


def _describe_pending_restart(name: str) -> str:
    action = "a reload (SIGHUP)" if name in RELOADED else "a restart"
    return f"the changed setting {name.replace('_', '-')} waits for {action} of shoald"
