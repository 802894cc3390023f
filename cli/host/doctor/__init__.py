"""`shoal doctor`: the faults of a host and its swarm, and their hints.

`hostfacts.py` and `swarmfacts.py` read the facts, and change nothing; `host.py`, `kernel.py`, `firewall.py` and
`swarm.py` judge them, purely. Each judgement is a `findings.Finding`.
"""
