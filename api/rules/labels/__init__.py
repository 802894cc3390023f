"""Parses the `shoal.*` labels that clients, managers and workers all read. Pure."""
