"""Checks and completes the wishes of a user for a container. Pure."""
