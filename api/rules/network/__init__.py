"""Addresses, subnets, firewall rules and keys of networks. Pure."""
