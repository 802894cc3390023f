"""Helpers and fixtures that several test files share. Test files never import from each other."""
