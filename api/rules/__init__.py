"""Rules that clients, managers and workers must apply alike: labels, constraints, addresses and specs. Pure."""
