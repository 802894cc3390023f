"""What the commands for a swarm share."""
