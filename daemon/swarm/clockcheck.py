"""Recognizes a clock that is too wrong for TLS. Pure."""

from base.clock import rfc3339nano
from ca.certificates import BACKDATE_NS

SET_CLOCK = "Set the clock; the node then reconnects by itself"


def clock_fault(now_ns: int, issued_ns: int, session_error: str) -> str:
    """What `docker info` says about the clock; empty if nothing points to it.

    Args:
        issued_ns: when this node's certificate was issued.
        session_error: why the node has no session with a manager; empty if it has one.
    """
    if now_ns < issued_ns - BACKDATE_NS:
        finding = f"is behind: the node's certificate was issued at {_format_time(issued_ns)} and is not valid yet"
    elif "certificate is not yet valid" in session_error:
        finding = "is behind, or a manager's is ahead: the manager's certificate is not valid yet"
    elif "certificate has expired" in session_error:
        finding = "may be ahead: by it, the manager's certificate has expired"
    else:
        return ""
    return f"this host's clock ({_format_time(now_ns)}) {finding}. {SET_CLOCK}"


def _format_time(time_ns: int) -> str:
    return rfc3339nano(time_ns - time_ns % 1_000_000_000)
