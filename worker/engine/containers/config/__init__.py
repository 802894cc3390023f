"""Validates a container's configuration and applies defaults. Pure."""
