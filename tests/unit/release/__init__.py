"""Versions, lock files and packaging."""
