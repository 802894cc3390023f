"""What has happened in the swarm: the timeline and rates."""
