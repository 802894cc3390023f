"""The peer channel: connections between any two nodes of a swarm, for volumes and images."""
