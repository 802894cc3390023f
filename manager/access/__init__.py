"""The client certificates that the swarm issues (docs/access.md)."""
