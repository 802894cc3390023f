"""The backup of the whole site and its restore, on a manager: restic, the image store, and `/swarm/site`."""
