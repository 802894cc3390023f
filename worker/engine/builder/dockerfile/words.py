"""Splits the text of an instruction into words. Pure."""

from collections.abc import Iterator


def words_of(text: str, escape: str = "\\") -> list[str]:
    """Split text at blanks, except within quotes and after an escape."""
    return [text[start:end] for start, end in word_spans(text, escape)]


def word_spans(text: str, escape: str) -> Iterator[tuple[int, int]]:
    """The start and the end of each word; see `words_of`."""
    start = 0
    quote = ""
    is_escaped = False
    for at, char in enumerate(text):
        if is_escaped:
            is_escaped = False
        elif char == escape and quote != "'":
            is_escaped = True
        elif quote:
            quote = "" if char == quote else quote
        elif char in "'\"":
            quote = char
        elif char.isspace():
            if start < at:
                yield start, at
            start = at + 1
    if start < len(text):
        yield start, len(text)


def unquote_flag(word: str, escape: str) -> str:
    """Remove the quotes and escapes of a flag. Unlike in a shell, an escape also works within single quotes."""
    kept: list[str] = []
    quote = ""
    characters = iter(word)
    for char in characters:
        if char == escape:
            kept.append(next(characters, ""))
        elif char == quote:
            quote = ""
        elif char in "'\"" and not quote:
            quote = char
        else:
            kept.append(char)
    return "".join(kept)
