"""Adjusts the site that MkDocs builds from the manual."""

import re
from pathlib import Path

from mkdocs.config.defaults import MkDocsConfig
from mkdocs.structure.files import File, Files


def on_files(files: Files, config: MkDocsConfig) -> Files:
    """Adds the changelog, which is outside docs/."""
    text = Path(config.docs_dir).with_name("CHANGELOG.md").read_text()
    files.append(File.generated(config, "CHANGELOG.md", content=text.replace("](docs/", "](")))
    return files


def on_page_content(html: str, **_: object) -> str:
    """GitHub needs a backslash before a vertical bar in a table. In code, MkDocs would show that backslash."""
    return re.sub(r"<td>.*?</td>", lambda cell: cell[0].replace("\\|", "|"), html)
