"""The accepted differences from dockerd in a swarm, each with its reason."""
