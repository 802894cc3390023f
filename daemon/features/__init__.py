"""Features in which all nodes take part. They are here because only `daemon` may import both manager and worker."""
