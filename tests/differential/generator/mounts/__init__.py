"""Draws containers with mounts, and compares them on this checkout, on dockerd 28 and on release 0.5.0.

0.5.0 is the last release in which crun made all mounts.
"""
