"""Text for people or for files of lines."""

import codecs
import re

_CONTROLS = {code: repr(chr(code))[1:-1] for code in (*range(32), *range(127, 160), 0x2028, 0x2029)}


def to_one_line(text: str) -> str:
    """The text with line ends and other control characters written out, as `\\n`: nobody's name begins a new line."""
    return text.translate(_CONTROLS)


def decode_text_file(content: bytes, *, comment: bytes = b"") -> str:
    """A user's text file: in UTF-8, with or without a byte order mark, or in UTF-16 with a byte order mark.

    Args:
        comment: the beginning of comment lines, in which any byte will do.

    Raises ValueError with the line, for an old code page.
    """
    if content.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):
        return content.decode("utf-16")
    try:
        return content.decode("utf-8-sig")
    except UnicodeDecodeError:
        lines = content.removeprefix(codecs.BOM_UTF8).split(b"\n")
    return "\n".join(_decode_line(line, number, comment) for number, line in enumerate(lines, 1))


def _decode_line(line: bytes, number: int, comment: bytes) -> str:
    try:
        return line.decode()
    except UnicodeDecodeError as error:
        if comment and line.lstrip().startswith(comment):
            return line.decode(errors="replace")
        where = f"line {number}: byte 0x{line[error.start]:02x}"
        raise ValueError(f"{where} is not valid UTF-8: save the file as UTF-8") from None


DIGITS_MAX = 18


def parse_whole_number(text: str) -> int | None:
    """A number in digits alone; None for any other text, and for more digits than any quantity has. (Python takes long
    to read a number of thousands of digits, and raises at some length.)"""
    return int(text) if len(text) <= DIGITS_MAX and text.isascii() and text.isdecimal() else None


SIZE_MAX = (1 << 63) - 1
_SIZE = re.compile(r"(?=\.?\d)(\d{0,19})(?:\.(\d{0,18}))?\s*([kmgtp]?)i?b?", re.IGNORECASE | re.ASCII)


def parse_byte_size(text: str, *, base: int = 1024) -> int | None:
    """The bytes of a size such as `64M`, `1.5g` or `100kb`, rounded down. None for any other text, and above SIZE_MAX.

    `base` alone decides whether units are binary or decimal, as in Docker: `kb` and `KiB` mean the same.
    """
    match = _SIZE.fullmatch(text)
    if match is None:
        return None
    fraction = match[2] or ""
    unit: int = base ** " kmgtp".index(match[3].lower() or " ")
    size: int = int(match[1] + fraction) * unit // 10 ** len(fraction)
    return size if size <= SIZE_MAX else None


def human_size(count: float) -> str:
    """Bytes as the docker CLI shows them: `1.5GB`."""
    for unit in ("B", "kB", "MB", "GB", "TB"):
        if count < 999.5:
            return f"{count:.3g}{unit}"
        count /= 1000
    return f"{count:.3g}PB"


def parse_release_series(version: str) -> tuple[int, ...]:
    """(0, 3) for 0.3.1+9fca8cd5; empty if the text is no version."""
    match = re.match(r"(\d+)\.(\d+)", version)
    return tuple(map(int, match.groups())) if match else ()
