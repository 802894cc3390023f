"""The accepted differences from dockerd on one host, each with its reason and its condition."""
