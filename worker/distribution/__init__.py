"""Images between the nodes of a swarm: fetching them, serving them, and keeping copies."""
