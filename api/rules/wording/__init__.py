"""Texts for users, and what they may quote. Pure."""
