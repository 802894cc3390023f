"""Which files count as static: those that one version of a service may get from another. Pure.

The list has what a page loads by a hashed name. It has nothing that a program reads or runs, such as a manifest or a
PHP file, and no pages.
"""

from __future__ import annotations

from typing import Final

EXTENSIONS: Final = (
    *(".js", ".mjs", ".css", ".map", ".wasm"),
    *(".woff", ".woff2", ".ttf", ".otf"),
    *(".png", ".jpg", ".jpeg", ".gif", ".svg", ".webp", ".avif", ".ico"),
)
