"""Refusals and warnings about a Compose file, before anything is changed."""
