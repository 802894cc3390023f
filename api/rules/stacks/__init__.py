"""The revisions, rollbacks and stored values of stacks. Pure."""
