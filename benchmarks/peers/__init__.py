"""Shoal beside Docker Swarm, Kubernetes and Nomad: the same workload on the same hosts, observed from outside."""
