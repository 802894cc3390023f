"""Regular expressions from clients and images. Python's own engine can search for years, while the event loop waits;
this engine takes time in proportion to the text, and has the syntax of Docker's clients."""

from functools import lru_cache
from typing import Any

PATTERN_BYTES_MAX = 10_000


class BadPattern(ValueError):
    """The text is no regular expression; the message says why."""


@lru_cache(maxsize=64)
def compile_pattern(pattern: str, *, dot_all: bool = False) -> Pattern:
    """Raises BadPattern."""
    return Pattern(pattern, dot_all=dot_all)


def finds(pattern: str, text: str) -> bool:
    """Whether the pattern matches anywhere in the text; a malformed pattern matches nothing."""
    try:
        return compile_pattern(pattern).finds(text)
    except BadPattern:
        return False


class Pattern:
    def __init__(self, pattern: str, *, dot_all: bool = False) -> None:
        """`dot_all`: a dot stands for a line's end, too. Raises BadPattern."""
        import re2  # costs two megabytes, so loaded with the first pattern

        if len(pattern) > PATTERN_BYTES_MAX:
            raise BadPattern(f"longer than {PATTERN_BYTES_MAX} characters")
        options = re2.Options()
        options.log_errors = False
        options.dot_nl = dot_all
        try:
            self._compiled: Any = re2.compile(_to_valid_utf8(pattern), options=options)
        except re2.error as error:
            reason = error.args[0] if error.args else "malformed"
            raise BadPattern(reason.decode("utf-8", "replace") if isinstance(reason, bytes) else str(reason)) from None

    def finds(self, text: str) -> bool:
        """Whether something in the text matches."""
        return self._compiled.search(_to_valid_utf8(text)) is not None

    def covers(self, text: str) -> bool:
        """Whether the whole text matches."""
        return self._compiled.fullmatch(_to_valid_utf8(text)) is not None


def _to_valid_utf8(text: str) -> str:
    """Names of files may have bytes outside of UTF-8."""
    return text if text.isascii() else text.encode("utf-8", "replace").decode()
