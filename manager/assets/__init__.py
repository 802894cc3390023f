"""Static files while a service changes its version (docs/reference/static-files.md)."""
