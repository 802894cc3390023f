"""Serves the certificates of stacks on a manager: routes, images and builds (docs/design/access.md)."""
