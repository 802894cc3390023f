"""Notifications about faults (docs/alerts.md)."""
