"""The values that a stack stores in the swarm, and where its services use them (docs/design/values.md)."""
