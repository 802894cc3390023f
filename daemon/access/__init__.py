"""TLS for the API: with the user's own files, and with the certificates that the swarm issues (docs/roles.md)."""
