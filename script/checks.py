"""Prints docs/reference/checks.md, the manual's page with an entry for each check.

The texts are in checks.toml. The severity, level and grace period of a check come from `CHECKS`, and its thresholds
from the constants that its rule uses. Run this script with the Python of .venv.
"""

import importlib
import re
import sys
import tomllib
from collections.abc import Iterator, Mapping
from pathlib import Path

import limits
import msgspec

from api.types.overview import DEGRADED, FAULT
from manager.spec.checks import CHECKS, Check

TEXTS_FILE = Path(__file__).with_suffix(".toml")
PLACEHOLDER = re.compile(r"\{(?P<module>\w+)\.(?P<constant>\w+):(?P<format>\w+)\}")


def format_percent(share: float) -> str:
    return f"{share:.0%}"


FORMATS: dict[str, limits.Format] = {
    "number": str,
    "count": limits.count,
    "percent": format_percent,
    "size": limits.size,
    "s": limits.seconds,
    "ns": limits.nanoseconds,
}


class Entry(msgspec.Struct, forbid_unknown_fields=True):
    meaning: str
    action: str
    threshold: str = ""
    """Empty if the problem is reported whenever its meaning applies."""


class Texts(msgspec.Struct, forbid_unknown_fields=True):
    introduction: str
    modules: dict[str, str]
    """The full names of modules, by the short names that placeholders use."""
    sections: dict[str, dict[str, Entry]]
    """The entries by the title of their section, and then by the name of their check."""


def insert_constants(text: str, modules: Mapping[str, str]) -> str:
    def format_constant(placeholder: re.Match[str]) -> str:
        module = importlib.import_module(modules[placeholder["module"]])
        return FORMATS[placeholder["format"]](getattr(module, placeholder["constant"]))

    return PLACEHOLDER.sub(format_constant, text)


def describe_severity(check: Check) -> str:
    if check.severity != FAULT:
        return "Warning."
    description = "Fault." if check.level == DEGRADED else f"Fault, with the level `{check.level}`."
    if check.grace_s:
        description += f" Grace period: {limits.seconds(check.grace_s)}."
    return description


def join_lines(text: str) -> str:
    return " ".join(text.split())


def generate_lines(texts: Texts) -> Iterator[str]:
    yield "# Checks\n"
    yield "<!-- Generated from script/checks.toml: .venv/bin/python script/checks.py >docs/reference/checks.md -->\n"
    yield texts.introduction.strip()
    for title, entries in texts.sections.items():
        yield f"\n## {title}"
        for name, entry in entries.items():
            yield f"\n### `{name}`\n"
            yield f"{join_lines(entry.meaning)}\n"
            yield f"- **Severity:** {describe_severity(CHECKS[name])}"
            if entry.threshold:
                yield f"- **Threshold:** {join_lines(entry.threshold)}"
            yield f"- **What to do:** {join_lines(entry.action)}"


def main() -> None:
    texts = msgspec.convert(tomllib.loads(TEXTS_FILE.read_text()), Texts)
    described_names = {name for entries in texts.sections.values() for name in entries}
    if missing_names := CHECKS.keys() - described_names:
        sys.exit(f"{TEXTS_FILE.name} has no entry for: {', '.join(sorted(missing_names))}")
    if unknown_names := described_names - CHECKS.keys():
        sys.exit(f"{TEXTS_FILE.name} describes checks that do not exist: {', '.join(sorted(unknown_names))}")
    print(insert_constants("\n".join(generate_lines(texts)), texts.modules))


if __name__ == "__main__":
    main()
