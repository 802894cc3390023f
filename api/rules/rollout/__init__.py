"""Whether the rollout of a service is in progress, ready or has failed. All modules are pure.

The managers apply these rules for `POST /services/{id}/progress` (docs/design/deployments.md).
"""
