"""Who a client is, what its role allows, and what the audit log records (docs/reference/roles.md)."""
