"""Locks and history for the deployments of stacks (docs/deployments.md). Clients do the deploying."""
