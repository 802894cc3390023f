"""The memory and process IDs that containers leave to their host (docs/reference/small-hosts.md)."""
