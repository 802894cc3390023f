"""The manual's links, navigation and generated parts."""

import json
import re
import subprocess
import sys
from fnmatch import fnmatch
from pathlib import Path

import pytest

from lab.paths import ROOT
from manager.labels.validate import SERVICE_LABELS
from manager.spec.checks import CHECKS
from tests.support.commandreference import find_flags_by_command

DOCS = ROOT / "docs"
PAGES = [
    *(ROOT / name for name in ("README.md", "CHANGELOG.md", "CONTRIBUTING.md")),
    *(ROOT / name for name in ("api/server/ENDPOINTS.md", "tests/README.md", "tests/FAULTS.md")),
    ROOT / "tests/differential/DIFFERENCES.md",
    *sorted(DOCS.rglob("*.md")),
    *ROOT.glob("examples/*/README.md"),
]
GUIDE_WORDS_MAX = 1000


def menu_pages(first_group: str, end_group: str) -> list[Path]:
    """The pages of the site's menu from one group up to another."""
    menu = (ROOT / "mkdocs.yml").read_text()
    part = menu[menu.index(f"  - {first_group}:") : menu.index(f"  - {end_group}:")]
    return [DOCS / name for name in re.findall(r"- (\S+\.md)", part)]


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
    assert set(re.findall(r"- (\S+\.md)", (ROOT / "mkdocs.yml").read_text())) == pages | {"CHANGELOG.md"}
    assert set(re.findall(r"\]\((\S+?\.md)\)", prose(DOCS / "index.md"))) == pages - {"index.md"}


def test_pages_named_in_code_and_scripts_exist() -> None:
    """This covers messages, comments, and the tests that read a page but need real hosts."""
    folders = [path.parent for path in ROOT.glob("*/__init__.py")]
    files = [path for folder in folders for path in folder.rglob("*") if path.suffix in (".py", ".service", ".js")]
    files += [path for path in (ROOT / "script").iterdir() if path.is_file()]
    # The pattern skips URLs, and names of one letter, which are files in the build contexts of tests.
    mentions = [(path, name) for path in files for name in re.findall(r"(?<!/)docs/[\w/-]{2,}\.md", path.read_text())]
    assert mentions
    assert [(path, name) for path, name in mentions if not (ROOT / name).exists()] == []


def test_every_service_label_is_in_the_reference() -> None:
    text = prose(DOCS / "reference/labels.md")
    assert [label.name for label in SERVICE_LABELS if f"`{label.name}" not in text] == []


def test_the_guide_for_leaving_replaces_every_service_label() -> None:
    patterns = re.findall(r"`(shoal\.\w[^`]*)`", prose(DOCS / "guides/leaving.md"))
    assert [label.name for label in SERVICE_LABELS if not any(fnmatch(label.name, known) for known in patterns)] == []


def test_the_command_reference_is_up_to_date() -> None:
    assert generated("reference") == (DOCS / "reference/commands.md").read_text(), (
        "its first lines say how to regenerate it"
    )


@pytest.mark.parametrize(
    "usage",
    ["shoal deploy [OPTIONS] [STACK] [NAME...]", "shoal volume rm [OPTIONS] VOLUME...", "shoal rm [OPTIONS] STACK"],
)
def test_a_usage_line_shows_which_arguments_are_optional_or_repeated(usage: str) -> None:
    assert usage in (DOCS / "reference/commands.md").read_text().splitlines()


def test_the_page_of_limits_is_up_to_date() -> None:
    text = subprocess.check_output([sys.executable, ROOT / "script/limits.py"], text=True)
    assert text == (DOCS / "reference/limits.md").read_text(), "its first lines say how to regenerate it"


def test_every_check_has_exactly_one_entry() -> None:
    headings = re.findall(r"^### `(.+)`$", prose(DOCS / "reference/checks.md"), re.MULTILINE)
    assert sorted(headings) == sorted(CHECKS), "describe each check in script/checks.toml"


def test_the_page_of_checks_is_up_to_date() -> None:
    text = subprocess.check_output([sys.executable, ROOT / "script/checks.py"], text=True)
    assert text == (DOCS / "reference/checks.md").read_text(), "its first lines say how to regenerate it"
    assert re.findall(r"\{.*?\}", text) == [], "a placeholder in script/checks.toml is malformed"


def test_only_the_upgrade_pages_name_releases() -> None:
    """Pages for contributors are exempt: they explain code that exists for old releases. Figures name their release."""
    numbers = re.findall(r"^## (\d\S+)", (ROOT / "CHANGELOG.md").read_text(), re.MULTILINE)
    names = "|".join(map(re.escape, [*numbers, "d4b50dd", "a0fc947", "c63706f"]))
    release = re.compile(rf"(?<![\d.])(?:{names})(?!\.?\d)")
    assert release.search((DOCS / "guides/upgrading.md").read_text())
    for page in [ROOT / "README.md", *menu_pages("Start", "Contributing")]:
        if page.name not in ("upgrading.md", "CHANGELOG.md", "PERFORMANCE.md"):
            assert release.findall(page.read_text()) == [], f"{page.name}: move that to upgrading.md"


def test_guides_are_short_and_deploy_with_shoal() -> None:
    guides = menu_pages("Start", "Reference")
    assert DOCS / "guides/deploying.md" in guides
    for page in guides:
        code = "".join(re.findall(r"^ *```.*?^ *```", page.read_text(), re.MULTILINE | re.DOTALL))
        assert not re.search(r"docker (stack deploy|service create)", code), page.name
        assert len(re.findall(r"\S*\w\S*", page.read_text())) <= GUIDE_WORDS_MAX, page.name


def test_the_manual_names_only_commands_and_flags_that_exist() -> None:
    flags = find_flags_by_command((DOCS / "reference/commands.md").read_text())
    for page in [ROOT / "README.md", *menu_pages("Start", "Reference")]:
        for line in re.findall(r"(?:^|`|^\$ )(shoal [a-z][^`#|\n]*)", page.read_text(), re.MULTILINE):
            words = line.partition(" -- ")[0].split()
            command, subcommand = " ".join(words[:2]), " ".join(words[:3])
            assert command in flags, f"{page.name}: {line}"
            used = {word.partition("=")[0] for word in words if word.startswith("--")}
            assert used <= flags[command] | flags.get(subcommand, set()), f"{page.name}: {line}"


def test_the_site_builds_with_its_menu_and_search(tmp_path: Path) -> None:
    command = [sys.executable, "-m", "mkdocs", "build", "--strict", "--site-dir", tmp_path]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    front = (tmp_path / "index.html").read_text()
    assert re.findall(r'class="caption-text">([^<]+)', front)[:2] == ["Start", "Ship"]
    assert 'href="site.css"' in front
    indexed = {entry["location"] for entry in json.loads((tmp_path / "search/search_index.json").read_text())["docs"]}
    assert {"guides/concepts/#glossary", "reference/limits/", "CHANGELOG/"} <= indexed


@pytest.mark.parametrize(
    ("line", "completed"),
    [("shoald --vali", "--validate"), ("shoald -D --data-r", "--data-root")],
)
def test_bash_completion(line: str, completed: str, completion: str) -> None:
    ask = f'COMP_WORDS=({line}); COMP_CWORD={len(line.split()) - 1}; _shoald; echo "${{COMPREPLY[*]}}"'
    assert subprocess.check_output(["bash", "-c", completion + ask], text=True).strip() == completed


@pytest.fixture(scope="module")
def completion() -> str:
    return generated("bash")
