"""Transfers directories between buildx and the builder."""
