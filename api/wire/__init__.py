"""Formats that both ends of a connection use: stream frames, request heads, filters and API versions. Pure."""
