"""Shoal on whole hosts: a virtual machine with Debian 13, and Vagrant. On request only (docs/reference/hosts.md)."""
