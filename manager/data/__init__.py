"""Where each replica's data is, and who may write to it (docs/design/data.md)."""
