"""Turns a Compose file into specs, and builds and chooses their images."""
