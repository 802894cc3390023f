"""What the certificate of a stack may store (docs/design/access.md). Whatever has no rule here is refused."""
