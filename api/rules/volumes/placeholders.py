"""The files that do not count as data in a directory. Pure."""

from typing import Final

PLACEHOLDERS: Final = frozenset({".gitkeep", ".keep", ".gitignore", ".empty", ".placeholder", "README", "README.md"})
"""The files by which a repository keeps an empty directory, so that each new checkout has them."""
PLACEHOLDER_BYTES_MAX: Final = 4096
"""For all placeholders of a path together. More than that is content, such as the pages of a wiki."""
