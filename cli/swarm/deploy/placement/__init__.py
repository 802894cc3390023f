"""Finds the node on which each service's data is, because a Compose file assumes a single host. Pure.

A service that already uses its volumes needs nothing: the label `shoal.volumes` keeps it with them. Any other one is
tied to the node that has its data, and so are services that share a volume. The managers store that location, and the
scheduler obeys it.
"""
