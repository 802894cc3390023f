"""Signal names and numbers as Docker takes them: `SIGTERM`, `TERM`, `15`, `RTMIN+3`. Pure."""

import signal

from api.errors import InvalidArgument
from base.text import parse_whole_number

_NUMBERS = {member.name.removeprefix("SIG"): int(member) for member in signal.Signals}
_NUMBERS |= {f"RTMIN+{n}": signal.SIGRTMIN + n for n in range(1, 16)}
_NUMBERS |= {f"RTMAX-{n}": signal.SIGRTMAX - n for n in range(1, 15)}
SIGKILL = int(signal.SIGKILL)
SIGTERM = int(signal.SIGTERM)


def parse_signal(text: str | int) -> int:
    """The number of a signal. Raises InvalidArgument `invalid signal: x`."""
    word = str(text).strip().upper()
    number = parse_whole_number(word)
    if number is None:
        number = _NUMBERS.get(word.removeprefix("SIG"))
    if number is None or not 0 < number <= signal.SIGRTMAX:
        raise InvalidArgument(f"invalid signal: {text}", legacy_message=f"Invalid signal: {text}")
    return number
