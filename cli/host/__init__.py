"""Commands for this host. They may read the daemon's settings and files."""
