"""Inspects containers: details, lists, processes, changes and stats."""
