"""`shoal deploy`: from a Compose file to a running stack (docs/reference/deployments.md).

`stack.py` translates the output of `docker compose` into specs, with `service.py`, `container.py` and
`mounts.py`; `document.py` reports every key that they did not read. `images.py` chooses image references. For a
rollback, `revert.py` makes the specs from a revision instead.

`deployment.py` has the steps from there on, under the lock of `lock.py`: `dataplan.py` asks the managers about
the stack's data, `changes.py` compares the specs with the swarm, `rollout.py` applies the changes and follows them, and
`progress.py` decides when a service is ready or has failed.
"""
