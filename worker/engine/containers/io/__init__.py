"""Data into and out of containers: attach, logs, `docker cp` and export."""
