"""Compares specs with the swarm, and decides what changes in which order."""
