"""Volume moves, standby copies and backups in the daemon: their start, and their API."""
