"""The audit log of this node, its copies on other nodes, and the merged log of a swarm (docs/reference/roles.md)."""
