"""This node's WireGuard link to the other nodes (docs/design/wireguard.md)."""
