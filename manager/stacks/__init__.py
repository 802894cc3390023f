"""Locks and history for the deployments of stacks (docs/deploying.md). Clients do the deploying."""
