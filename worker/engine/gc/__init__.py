"""Garbage collection: images of tasks and deployments, the build cache, and the layers of ended tasks."""
