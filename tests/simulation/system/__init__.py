"""The whole system in one process: clients, managers and nodes, on simulated time, disks and networks.

`python -m tests.simulation.system --help`; docs/contributing/testing.md describes it.
"""
