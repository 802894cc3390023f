"""The rules of the routes that the grant `exec` opens (docs/design/access.md)."""
