"""Commands for a swarm. They are clients of the API, and import only `api` and `base`."""
