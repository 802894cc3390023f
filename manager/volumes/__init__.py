"""The leader's side of volume moves, standby copies and backups (docs/design/volumes.md)."""
