"""Kernel modules that are not loaded on demand."""

import contextlib
from pathlib import Path

from base.programs import ProgramError, run_program

LOAD_S = 20.0


def need_bridge_filter() -> None:
    """Load `br_netfilter`: packets between ports of a bridge then pass the host's rules. Blocking. After a failure, its
    settings in /proc/sys/net/bridge are still missing."""
    if not Path("/proc/sys/net/bridge").exists():
        with contextlib.suppress(ProgramError):
            run_program(["modprobe", "br_netfilter"], timeout_s=LOAD_S)
