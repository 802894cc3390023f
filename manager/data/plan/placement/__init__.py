"""On which node each service runs. `placer.py` has the invariants, and the one function that others call."""
