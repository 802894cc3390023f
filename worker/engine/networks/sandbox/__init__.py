"""Sandboxes: the network namespace of a container, and its endpoints."""
