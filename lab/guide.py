"""Reads the commands of the manual, for the tests and the trial that run them."""

import re
from collections.abc import Mapping

from lab.paths import ROOT

FIRST_GUIDE = "docs/guides/get-started.md"


def blocks(page: str, language: str) -> list[str]:
    return re.findall(rf"^```{language}\n(.*?)^```", (ROOT / page).read_text(), re.MULTILINE | re.DOTALL)


def adapt_commands(page: str, stand_ins: Mapping[str, str]) -> list[str]:
    """Returns a page's shell blocks, with each key of `stand_ins` replaced by its value.

    Raises LookupError if the page lacks a key, because its commands would then reach the service that it names.
    """
    commands = blocks(page, "sh")
    for written in stand_ins:
        if not any(written in block for block in commands):
            raise LookupError(f"{page} no longer has {written!r}")
    # One pass, so that no stand-in is replaced again.
    pattern = re.compile("|".join(map(re.escape, sorted(stand_ins, key=len, reverse=True))))
    return [pattern.sub(lambda match: stand_ins[match[0]], block) for block in commands]
