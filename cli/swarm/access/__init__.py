"""`shoal access`: client certificates from the swarm's own CA."""
