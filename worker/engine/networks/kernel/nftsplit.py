"""Splits an nftables script into parts that can be applied one after the other. Pure.

A transaction is one netlink message, which must fit into the socket's send buffer. In a user namespace that buffer
can't be enlarged, and holds the rules of about 300 services.
"""

import re

_DROP = re.compile(r"\bdrop\b")


def split_in_half(script: str) -> tuple[str, str] | None:
    """Two scripts with the effect of `script`, which must declare each chain and set before it uses them.

    None for a single statement, and for a script that drops packets: a firewall is never applied in part.
    """
    parts = _split_statements(script)
    if len(parts) < 2 or _DROP.search(script):
        return None
    middle = len(parts) // 2
    return "\n".join(parts[:middle]), "\n".join(parts[middle:])


def _split_statements(script: str) -> list[str]:
    """Each command, and each chain, set or map of a table block in a block of its own."""
    statements: list[str] = []
    lines: list[str] = []
    table, depth = "", 0
    for line in filter(None, map(str.strip, script.splitlines())):
        if not lines and line.startswith("table ") and line.endswith("{"):
            table = line
        elif not lines and table and line == "}":
            table = ""
        else:
            lines.append(line)
            depth += line.count("{") - line.count("}")
            if depth == 0:
                statements.append("\n".join([table, *lines, "}"] if table else lines))
                lines = []
    return statements
