"""WireGuard between nodes, on the managers (docs/design/wireguard.md)."""
