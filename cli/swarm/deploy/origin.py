"""Where a deployment comes from: its files, values and commit. A plan begins with that, and a revision keeps it."""

import os
from collections.abc import Collection, Sequence
from pathlib import Path
from typing import Final

from api.types.labels import SCHEDULE
from api.types.stacks import Origin, Result, RevisionBody, RevisionView, StackHistory
from cli import output
from cli.swarm.common import git

COMMITS_MAX: Final = 10


def name_files(paths: Sequence[str | Path], root: Path) -> list[str]:
    """Readers see these names, so one outside the project does not give away the user's directories."""
    names = [os.path.relpath(path, root) for path in paths]
    return [os.path.basename(name) if name.startswith("..") else name for name in names]


def describe(origin: Origin, commit: str, shell_variables: Sequence[str] = ()) -> list[tuple[str, str]]:
    """Returns titles and texts. A revision of an earlier client has only its commit."""
    sources = ["stored in the swarm"] if origin.has_stored_values else list(origin.env_files)
    if shell_variables:
        sources.append(f"{', '.join(shell_variables)} from the shell")
    if origin.files and not sources:
        sources = ["local"]
    rows = {
        "files": ", ".join(origin.files),
        "values": "; ".join(sources),
        "changes": ", ".join(origin.changed_values),
        "images": origin.images_from and f"those of {origin.images_from}",
        "commit": f"{commit} {origin.subject}".strip(),
    }
    return [(title, text) for title, text in rows.items() if text]


def format_rows(rows: Sequence[tuple[str, str]]) -> list[str]:
    return [f"{title + ':':<8} {text}" for title, text in rows]


def print_heading(swarm: str, stack: str, rows: Sequence[tuple[str, str]]) -> None:
    """To standard error, because programs compare the plan itself."""
    target = [] if output.has_named_target else [("swarm", swarm)]
    for line in format_rows([*target, ("stack", stack), *rows]):
        output.note(line, is_verbatim=True)  # a commit's subject may name a command


def find_live(history: StackHistory) -> RevisionView | None:
    """Returns the revision whose code the stack runs. Other commands change no commit."""
    deployed = [revision for revision in history.revisions if revision.result in (Result.SUCCEEDED, Result.SUBMITTED)]
    return deployed[-1] if deployed else None


def list_lost_commits(directory: Path, history: StackHistory, commit: str, services: Collection[str]) -> list[str]:
    """Returns the live commits that these services lose if they get `commit`, as far as git knows them."""
    running = _list_running(history, services)
    return list(dict.fromkeys(line for other in running for line in git.list_missing(directory, other, commit)))


def find_commit_time(history: StackHistory, commit: str) -> int:
    """Returns 0 if no revision has recorded it."""
    return max((revision.origin.commit_time for revision in history.revisions if revision.commit == commit), default=0)


def describe_newer_commits(
    directory: Path, history: StackHistory, revision: RevisionBody, services: Collection[str]
) -> list[str]:
    """Returns lines of the plan. They need neither `git fetch` nor the commits' history."""
    time = revision.origin.commit_time
    newer = [commit for commit in _list_running(history, services) if find_commit_time(history, commit) > time > 0]
    # The history counts more than a committer's clock.
    newer = [commit for commit in newer if not git.is_ancestor(directory, commit, revision.commit)]
    return [f"the live commit {commit} is newer than this one" for commit in newer]


def has_later_files(directory: Path, history: StackHistory, revision: RevisionBody, services: Collection[str]) -> bool:
    """Whether a later commit has changed the Compose files that these services run. Then the team has decided on what
    they no longer have, whereas an outdated clone or another project of the same name only lacks it."""
    files = revision.origin.committed_files
    origins = {earlier.commit: earlier.origin for earlier in history.revisions if earlier.origin.files}
    running = {commit: origins.get(commit, Origin()) for commit in _list_running(history, services)}

    def is_earlier(commit: str, origin: Origin) -> bool:
        if origin.committed_files.keys() != files.keys() or origin.committed_files == files:
            return False
        if git.is_ancestor(directory, commit, revision.commit):
            return True
        return origin.commit_time < revision.origin.commit_time and git.is_shallow(directory)

    return bool(files and running) and all(is_earlier(commit, origin) for commit, origin in running.items())


def _list_running(history: StackHistory, services: Collection[str]) -> list[str]:
    """Returns the commits that these services run."""
    live = find_live(history)
    if live is None:
        return []
    # A job keeps the commit that a rollback has undone. The live revision's own commit may be that of a job alone.
    jobs = {spec.name for spec in live.services if spec.mode.is_job and SCHEDULE not in spec.labels}
    left_behind = {job for job in jobs if live.commit_of(job) != live.commit}
    return sorted({live.commit_of(service) for service in set(services) - left_behind or services})


def find_writable_copies(history: StackHistory) -> list[str]:
    """Returns the live `Origin.writable_copies`. Other commands than deployments do not change them."""
    for revision in reversed(history.revisions):
        if revision.result.is_good and (revision.origin.files or revision.origin.writable_copies):
            return revision.origin.writable_copies
    return []


def find_empty_variables(history: StackHistory) -> list[str] | None:
    """Returns the live `Origin.empty_variables`."""
    live = find_live(history)
    return None if live is None else live.origin.empty_variables


def describe_lost_commits(commits: Sequence[str]) -> list[str]:
    """Returns lines of the plan."""
    lines = [f"commit {commit} will no longer be deployed" for commit in commits[:COMMITS_MAX]]
    if len(commits) > COMMITS_MAX:
        lines.append(f"{len(commits) - COMMITS_MAX} earlier commits will no longer be deployed")
    return lines
