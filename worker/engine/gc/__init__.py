"""Garbage collection: images that only tasks have asked for, and the build cache."""
