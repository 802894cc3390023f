"""The life of a container: create, start, restart, end, remove."""
