"""The manual's links, navigation and generated parts."""

from __future__ import annotations

import re
import subprocess
import sys
from pathlib import Path

import pytest

from lab.paths import ROOT
from manager.labels.validate import SERVICE_LABELS

DOCS = ROOT / "docs"
PAGES = [ROOT / "README.md", ROOT / "CHANGELOG.md", *sorted(DOCS.rglob("*.md"))]


def prose(page: Path) -> str:
    return re.sub(r"^```.*?^```", "", page.read_text(), flags=re.MULTILINE | re.DOTALL)


def anchors(page: Path) -> set[str]:
    headings = re.findall(r"^#+ (.*)", prose(page), re.MULTILINE)
    return {re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-") for heading in headings}


def generated(part: str) -> str:
    return subprocess.check_output([sys.executable, ROOT / "script/manual.py", part], text=True)


@pytest.mark.parametrize("page", PAGES, ids=lambda page: page.name)
def test_links_lead_to_existing_pages_and_headings(page: Path) -> None:
    for link in re.findall(r"\]\(([^)\s]+)\)", prose(page)):
        if "://" not in link:
            name, _, anchor = link.partition("#")
            target = (page.parent / name).resolve() if name else page
            assert target.exists(), link
            assert not anchor or anchor in anchors(target), link
            assert target.is_relative_to(DOCS) or not page.is_relative_to(DOCS), f"MkDocs cannot follow {link}"


def test_every_page_is_in_the_index_and_in_the_navigation() -> None:
    pages = {str(page.relative_to(DOCS)) for page in DOCS.rglob("*.md") if page.parent.name != "adr"}
    assert set(re.findall(r"- (\S+\.md)", (ROOT / "mkdocs.yml").read_text())) == pages
    assert set(re.findall(r"\]\((\S+?\.md)\)", prose(DOCS / "index.md"))) == pages - {"index.md"}


def test_every_service_label_is_in_the_reference() -> None:
    text = prose(DOCS / "labels.md")
    assert [label.name for label in SERVICE_LABELS if f"`{label.name}" not in text] == []


def test_the_command_reference_is_up_to_date() -> None:
    assert generated("reference") == (DOCS / "commands.md").read_text(), "its first lines say how to regenerate it"


@pytest.mark.parametrize(
    ("line", "completed"),
    [("shoald doc", "doctor"), ("shoald ca ro", "rotate"), ("shoald -D --data-r", "--data-root")],
)
def test_bash_completion(line: str, completed: str, completion: str) -> None:
    ask = f'COMP_WORDS=({line}); COMP_CWORD={len(line.split()) - 1}; _shoald; echo "${{COMPREPLY[*]}}"'
    assert subprocess.check_output(["bash", "-c", completion + ask], text=True).strip() == completed


@pytest.fixture(scope="module")
def completion() -> str:
    return generated("bash")
