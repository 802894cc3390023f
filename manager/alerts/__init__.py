"""Notifications about faults (docs/reference/faults.md)."""
