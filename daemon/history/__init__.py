"""What has happened in the swarm: the logs of removed tasks, the timeline, and rates."""
