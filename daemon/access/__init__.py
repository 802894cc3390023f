"""TLS for the API: with the user's own files, or with certificates from the swarm (docs/reference/roles.md)."""
