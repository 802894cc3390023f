"""Gives a new container the static files of another image (docs/reference/static-files.md)."""
