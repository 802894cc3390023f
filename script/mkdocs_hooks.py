"""Adjusts the site that MkDocs builds from the manual."""

from __future__ import annotations

import re
from pathlib import Path

from mkdocs.config.defaults import MkDocsConfig
from mkdocs.structure.files import File, Files
from mkdocs.utils import get_relative_url

MOVED_PAGE_ROW = re.compile(r"^\| `(\S+)` \| \[.*\]\(([^#)]+)(#.+)?\) \|$", re.MULTILINE)
# The script keeps the anchor of the old address, which a refresh would drop.
REDIRECT = """<!doctype html>
<meta charset="utf-8">
<title>Moved</title>
<script>location.replace("{url}" + (location.hash || "{anchor}"))</script>
<a href="{url}{anchor}">This page has moved.</a>
"""


def on_files(files: Files, config: MkDocsConfig) -> Files:
    """Adds the changelog, which is outside docs/, and a redirect for each row of docs/moved.md."""
    text = Path(config.docs_dir).with_name("CHANGELOG.md").read_text()
    files.append(File.generated(config, "CHANGELOG.md", content=text.replace("](docs/", "](")))
    for old_name, new_name, anchor in MOVED_PAGE_ROW.findall(Path(config.docs_dir, "moved.md").read_text()):
        old_page = File(old_name, config.docs_dir, config.site_dir, config.use_directory_urls)
        url = get_relative_url(files.src_uris[new_name].url, old_page.url)
        files.append(File.generated(config, old_page.dest_uri, content=REDIRECT.format(url=url, anchor=anchor)))
    return files


def on_page_content(html: str, **_: object) -> str:
    """GitHub needs a backslash before a vertical bar in a table. In code, MkDocs would show that backslash."""
    return re.sub(r"<td>.*?</td>", lambda cell: cell[0].replace("\\|", "|"), html)
