"""The Dockerfile language, from text to settings. Pure."""
