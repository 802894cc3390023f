"""Shared by the tests of public stacks."""

from tests.e2e.client import ModernDocker


def complete(row: dict[str, str]) -> bool:
    """`2/2`, `2/2 (max 1 per node)`, or of a job `0/1 (3/3 completed)`."""
    now, _, more = row["Replicas"].partition(" (")
    done, wanted = (more.partition(" ")[0] if "completed" in more else now).split("/")
    return done == wanted != "0"


def is_settled(client: ModernDocker, name: str) -> bool:
    rows = client.rows("stack", "services", name)
    return bool(rows) and all(map(complete, rows))
