"""`shoal node`: adds, upgrades, reboots and removes hosts over SSH.

Each command prints its plan before it changes anything, and finds its progress on the hosts and in the nodes' labels.
So it can be repeated after an interruption.
"""
