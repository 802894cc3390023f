"""Reads the output of the jobs that a deployment waits for."""

import contextlib
from collections.abc import Collection, Iterator
from typing import Final

from api.client.client import Client
from api.errors import ShoalError
from api.types.labels import SCHEDULE
from api.types.progress import Phase
from api.types.swarm_views import TaskView
from api.wire.loglines import visible_text
from api.wire.stdcopy import Deframer
from cli import output
from cli.swarm.common.services import tasks_of
from cli.swarm.deploy.apply.rollout import Rollout
from cli.swarm.deploy.apply.submit import Watch
from cli.swarm.deploy.masking import mask
from cli.swarm.deploy.plan.plan import Plan

LINES_MAX: Final = 100
"""Of each job, with all its attempts."""
WIDTH_MAX: Final = 500
READ_MAX: Final = 2000
"""Lines in one response. The API has only the end of a log, so the beginning of a longer one is not shown."""
INTERVAL_S: Final = 1.0
READ_S: Final = 2.0
"""A node that does not respond must not delay the deployment."""


def read_output(client: Client, task: TaskView, lines: int) -> str:
    """Returns the end of a task's output. Raises ShoalError, and ValueError for a damaged stream."""
    data = client.request("GET", f"/tasks/{task.id}/logs", stdout=1, stderr=1, tail=lines)
    if not task.spec["ContainerSpec"].get("TTY"):
        data = b"".join(piece for _, piece in Deframer().receive_data(data))
    return data.decode(errors="replace")


class JobOutput:
    def __init__(self, client: Client) -> None:
        self._client = client
        self._counts: dict[str, dict[str, int]] = {}
        """By job and task, the lines that were returned."""
        self._ended: set[str] = set()
        self._next_read = 0.0

    def read(self, rollout: Rollout, now: float, *, is_last: bool) -> list[tuple[str, str]]:
        """Returns the new lines, each with its job. An error only delays or omits them."""
        lines: list[tuple[str, str]] = []
        is_due = now >= self._next_read
        if is_due:
            self._next_read = now + INTERVAL_S
        for name, seen in rollout.seen.items():
            watch = rollout.watches[name]
            if name in self._ended or not _is_awaited_job(watch):
                continue
            has_ended = is_last or seen.progress.phase in (Phase.DONE, Phase.FAILED)
            if has_ended:
                self._ended.add(name)
            if is_due or has_ended:
                with contextlib.suppress(ShoalError, ValueError), self._client.timeout(READ_S):
                    new = self._read_job(name, watch, rollout.plan, has_ended=has_ended)
                    lines.extend((name, line) for line in new)
        return lines

    def _read_job(self, name: str, watch: Watch, plan: Plan, *, has_ended: bool) -> Iterator[str]:
        counts = self._counts.setdefault(name, {})
        for task in tasks_of(self._client, watch.id):
            if task.id in watch.change.old_tasks or not task.status.container_status:
                continue
            *lines, rest = read_output(self._client, task, READ_MAX).split("\n")
            if rest and has_ended:
                lines.append(rest)
            new = lines[counts.get(task.id, 0) :]
            room = LINES_MAX - sum(counts.values()) if len(lines) < READ_MAX else 0
            counts[task.id] = counts.get(task.id, 0) + len(new[:room])
            hidden = plan.list_hidden(task)
            yield from (_format_line(line, hidden) for line in new[:room])
            if len(new) > room:
                self._ended.add(name)
                yield output.with_target(f"its output is too long to show here; shoal logs {name} has all of it")
                return


def _is_awaited_job(watch: Watch) -> bool:
    return watch.sent and watch.is_awaited and watch.planned.mode.is_job and SCHEDULE not in watch.planned.labels


def _format_line(line: str, private_values: Collection[str]) -> str:
    text = mask(visible_text(line.removesuffix("\r")), private_values)
    return output.LOG_PREFIX + (text if len(text) <= WIDTH_MAX else f"{text[:WIDTH_MAX]}...")
