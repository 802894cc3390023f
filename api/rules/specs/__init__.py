"""Compares, expands and places the specs of services. Pure."""
