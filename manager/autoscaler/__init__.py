"""Autoscaling: sets the replica count of a service from the CPU and memory usage of its tasks."""
