"""The CPUs that containers may use. Standard library only."""

import os


def cpus_for_containers() -> set[int]:
    """The affinity of process 1. It leaves out isolated CPUs, and ignores `CPUAffinity=` in the daemon's own unit."""
    try:
        return os.sched_getaffinity(1)
    except OSError:
        return os.sched_getaffinity(0)
