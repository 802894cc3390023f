"""The problems of a swarm: the rules that find them, their causes, and since when each one exists."""
