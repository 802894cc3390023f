"""The client certificates that the swarm issues (docs/reference/roles.md)."""
