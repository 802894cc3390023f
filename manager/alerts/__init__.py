"""Notifications about faults (docs/faults.md)."""
