"""Converts the swarm's domain objects to API JSON."""
