"""The daemon's configuration: flags and daemon.json."""
