"""`shoal env`: the values that a stack stores in the swarm (docs/reference/values.md)."""
