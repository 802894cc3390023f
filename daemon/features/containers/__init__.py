"""The swarm-wide API: a manager lists the containers of all nodes, and forwards requests to a container's node."""
