"""How `docker history` shows the steps of a BuildKit build: as instructions, in BuildKit's format. Pure."""

import re
from collections.abc import Mapping, Sequence

COMMENT = "buildkit.dockerfile.v0"
_MARK = "# buildkit"
_URL = re.compile(r"([a-z+]+://)(?:[^/]*@)?([^?#]*)(?:\?[^#]*)?(#.*)?", re.DOTALL)


def describe_run(words: Sequence[str]) -> str:
    """`words`: the build arguments and the command."""
    return " ".join(["RUN", *words, _MARK])


def describe_copy(name: str, flags: Mapping[str, str], arguments: Sequence[str], *, parents: bool) -> str:
    """A COPY or ADD, with its variables expanded. `flags` without a value are left out."""
    shown = [f"--{flag}={value}" for flag, value in flags.items() if value]
    if parents:
        shown.insert(0, "--parents")
    return " ".join([name, *shown, *map(_without_credentials, arguments), _MARK])


def _without_credentials(source: str) -> str:
    """Everybody who has the image can read its history, and a URL's login or query may be a token."""
    url = _URL.fullmatch(source)
    return source if url is None else "".join(url.groups(""))
