"""`shoal deploy`: from a Compose file to a running stack (docs/reference/deployments.md).

`command.py` runs the phases under the lock of `lock.py`. The first four are in `phases.py`, and the last two in
`deployment.py`:

1. Read: `translate` turns the output of `docker compose` into specs.
2. Check: `checks` refuses what would fail or do harm.
3. Build: `translate/builds.py` builds the images.
4. Plan: `plan/planner.py` compares the specs with the swarm. A rollback begins here, with the specs of a revision.
5. Apply: `apply/submit.py` makes the changes, and `apply/driver.py` follows the rollout.
6. Verdict: `apply/probes.py` tries the stack's addresses. After a failure, `apply/recovery.py` restores services.
"""
