"""Locks and history for the deployments of stacks (docs/reference/deployments.md). Clients do the deploying."""
