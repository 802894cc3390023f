"""`shoal deploy`: from a Compose file to a running stack (docs/reference/deployments.md).

`translate` turns the output of `docker compose` into specs, and `checks` refuses or warns about them. For a rollback,
`plan/revert.py` makes the specs from a revision instead.

`deployment.py` has the steps from there on, under the lock of `lock.py`: `plan` compares the specs with the swarm, and
`apply` makes the changes, follows them, and decides whether the deployment has succeeded.
"""
