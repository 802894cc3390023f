"""A model-based test of service labels in combination: Hypothesis drives the real control API, store and loops.

`world.py` has the swarm with simulated nodes and virtual time, `oracle.py` what must hold, `machine.py` the operations.
"""
