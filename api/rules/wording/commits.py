"""Names the commits that services run. Pure."""

from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from api.types.servicestatus import ServiceReport

NAMES_MAX: Final = 5


def format_commits(commits: Iterable[str]) -> str:
    return ", ".join(commit or "unknown" for commit in commits)


def describe_mixtures(reports: Iterable[ServiceReport]) -> dict[str, str]:
    """By stack, a sentence if its services run different commits."""
    stacks: dict[str, dict[str, list[str]]] = {}
    for report in reports:
        if not report.mode.endswith("job") or report.schedule is not None:  # no rollback changes a migration
            stacks.setdefault(report.stack, {})[report.name] = report.commits
    return {stack: text for stack, commits in sorted(stacks.items()) if (text := describe_mixture(stack, commits))}


def describe_mixture(stack: str, commits: Mapping[str, Sequence[str]]) -> str:
    """`commits`: by service. Returns "" if all have the same one."""
    users: dict[str, list[str]] = {}
    for service, own in sorted(commits.items()):
        for commit in own:
            users.setdefault(commit, []).append(service.removeprefix(f"{stack}_"))
    if len(users) < 2:
        return ""
    parts = [f"{format_commits([commit])} ({_format_names(names)})" for commit, names in users.items()]
    return f"the services of {stack} run different commits: {', '.join(parts)}"


def _format_names(names: Sequence[str]) -> str:
    return ", ".join(names[:NAMES_MAX]) + (f" and {len(names) - NAMES_MAX} more" if len(names) > NAMES_MAX else "")
