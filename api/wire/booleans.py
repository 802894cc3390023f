"""Booleans as text, as Go programs parse them. Pure."""

from api.errors import InvalidArgument

TRUE, FALSE = ("1", "t", "T", "TRUE", "true", "True"), ("0", "f", "F", "FALSE", "false", "False")


def parse_bool(where: str, text: str) -> bool:
    """Raises InvalidArgument, which begins with `where`."""
    if text not in TRUE + FALSE:
        raise InvalidArgument(f'{where}: strconv.ParseBool: parsing "{text}": invalid syntax')
    return text in TRUE
