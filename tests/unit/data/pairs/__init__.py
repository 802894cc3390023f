"""Pairs of Compose files from a grammar, tried against the managers' plan (docs/design/data.md)."""
