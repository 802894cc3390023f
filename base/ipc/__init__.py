"""Messages between the daemon and its unprivileged processes."""
