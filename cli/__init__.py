"""`shoal`, the command line. `swarm` has the commands that work from any machine, `host` those for this host."""
