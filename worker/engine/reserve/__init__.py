"""The memory and process IDs that containers leave to their host (docs/small-hosts.md)."""
