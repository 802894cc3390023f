"""References in a sequence, such as `<network n1 short>`. Each engine fills them in with its own IDs. Pure."""

import re
from collections.abc import Callable, Mapping

Ids = Mapping[tuple[str, str], str]
"""By kind and name: the ID of the last such object, which may have been removed since."""

_REFERENCE = re.compile(r"<(\w+) ([\w.-]+) (\w+)>")
_SPELLINGS: Mapping[str, Callable[[str, str], str]] = {
    "name": lambda name, _: name,
    "case": lambda name, _: name.swapcase(),
    "id": lambda _, full: full,
    "short": lambda _, full: full[:12],
    "prefix": lambda _, full: full[:7],
    "slash": lambda name, _: f"/{name}",
    "tagged": lambda name, _: f"{name}:latest",
    "qualified": lambda name, _: f"docker.io/library/{name}",
    "digest": lambda _, full: f"sha256:{full}",
}
_UNKNOWN_ID = "0123456789abcdef" * 4


def reference(kind: str, name: str, spelling: str) -> str:
    return f"<{kind} {name} {spelling}>"


def filled(text: str, ids: Ids) -> str:
    """The text as a client sends it. An object that was never created gets an ID that nothing has."""
    return _REFERENCE.sub(
        lambda found: _SPELLINGS[found[3]](found[2], ids.get((found[1], found[2]), _UNKNOWN_ID)), text
    )


def with_names(text: str) -> str:
    """The text with a name in place of each ID, or prefix of one, of a network."""
    return re.sub(r"<network (\w+) (?:id|short|prefix)>", r"<network \1 name>", text)


def without_ids(text: str, names: Mapping[str, str]) -> str:
    """`names`: by ID. Each ID or prefix of one is replaced, so that both engines' responses can be compared."""
    for full, name in names.items():
        for spelling in ("id", "short", "prefix"):
            text = text.replace(_SPELLINGS[spelling](name, full), f"<{name} {spelling}>")
    return text
