"""A client that has lost its lock to the leader, as after a laptop's sleep, only reads the leader's verdict."""

from typing import Final

from api.client.client import Client
from api.errors import InvalidArgument
from api.rules.rollout.reasons import Line
from api.types.stacks import Failure, Result, RevisionView, StackHistory
from cli.swarm.common.polling import Poll
from cli.swarm.common.retry import call_with_retries
from cli.swarm.deploy.apply.failure import Explained, from_record
from cli.swarm.deploy.lock import stack_path

POLL_S: Final = 1.0


def read_verdict(client: Client, stack: str, number: int, timeout_s: float) -> str | None:
    """Returns the last line of a success, or None if the leader gives no verdict. Raises InvalidArgument otherwise."""
    poll = Poll(timeout_s, POLL_S)
    while (revision := _fetch_revision(client, stack, number)) is not None and revision.awaits_leader:
        if poll.expired:
            raise InvalidArgument(f"the leader still checks this deployment: see shoal history {stack}")
        poll.note("this command lost contact with the managers, so the leader has taken over: waiting for its check")
        poll.pause()
    if revision is None or not revision.judged_by_leader:
        return None
    if revision.result is Result.SUCCEEDED:
        return f"{stack} is deployed"
    failure = revision.failure or Failure()
    lines = from_record(failure)
    if revision.result is Result.INTERRUPTED and failure.not_deployed:
        lines.append(Line(f"not deployed: {', '.join(failure.not_deployed)}. To complete it, run the command again"))
    raise Explained(lines)


def _fetch_revision(client: Client, stack: str, number: int) -> RevisionView | None:
    history = call_with_retries(lambda: client.get(f"{stack_path(stack)}/revisions", StackHistory))
    return next((revision for revision in history.revisions if revision.number == number), None)
