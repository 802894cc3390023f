"""How commands wait for the swarm: they ask again after a pause, until a time limit."""

import math
import time
from collections.abc import Callable
from typing import Final

from cli import output

INTERVAL_S: Final = 0.2


class Poll:
    """The clock of one wait, which starts now. A loop asks first and then looks at `expired`, so a result that has
    arrived during the last pause still counts."""

    def __init__(self, timeout_s: float = math.inf, interval_s: float = INTERVAL_S) -> None:
        self._timeout_s, self._interval_s = timeout_s, interval_s
        self._began = time.monotonic()
        self._last_note = ""
        self._extension_s = 0.0

    @property
    def elapsed_s(self) -> float:
        return time.monotonic() - self._began

    @property
    def expired(self) -> bool:
        return self.elapsed_s > self._timeout_s + self._extension_s

    def extend(self, seconds: float) -> None:
        """Allows so much more than the time limit. Extensions do not add up, so a loop may repeat this."""
        self._extension_s = max(self._extension_s, seconds)

    def pause(self, seconds: float | None = None) -> None:
        """`seconds`: in place of the interval, for a wait that asks less often the longer it lasts."""
        time.sleep(self._interval_s if seconds is None else seconds)

    def note(self, line: str) -> None:
        """Says what the command waits for, unless that is unchanged."""
        if line != self._last_note:
            self._last_note = line
            output.note(line)

    def await_end(self, running: Callable[[], str]) -> str:
        """`running` names what has not ended, or returns "". Returns its last result, which is a name only at the time
        limit."""
        is_first = True
        while name := running():
            if self.expired:
                return name
            if is_first:
                self.note(f"waiting for {name} to end")
            is_first = False
            self.pause()
        return ""
