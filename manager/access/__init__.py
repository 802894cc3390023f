"""The client certificates that the swarm issues (docs/roles.md)."""
