"""The lines of a failure as an error for the user, and as the record in its revision. Pure."""

from collections.abc import Iterable, Sequence

from api.errors import InvalidArgument, ShoalError
from api.rules.rollout.reasons import Line
from api.rules.wording.descriptions import hide_quotation
from api.types.stacks import Failure
from cli.output import LOG_PREFIX, make_printable


class Explained(InvalidArgument):
    def __init__(self, lines: Sequence[Line]) -> None:
        super().__init__("\n".join(make_printable(line.text) for line in lines))
        self.lines = lines


def list_lines(error: ShoalError) -> Sequence[Line]:
    return error.lines if isinstance(error, Explained) else [Line("", line) for line in error.message.splitlines()]


def indent(lines: Iterable[Line]) -> list[Line]:
    return [line._replace(words=f"  {line.words}") for line in lines]


def describe_failed_restoration(subject: str, cause: Sequence[Line]) -> list[Line]:
    return [cause[0]._replace(words=f"failed to restore {subject}: {cause[0].words}"), *cause[1:]]


def to_record(lines: Sequence[Line], unsent: Sequence[str]) -> Failure:
    """The log is kept apart, because readers may see it."""
    reason = [line for line in lines if not line.is_log]
    return Failure(
        reason=[make_printable(line.text) for line in reason],
        public_reason=[make_printable(line.words + hide_quotation(line.quotation) + line.ending) for line in reason],
        log=[make_printable(line.quotation) for line in lines if line.is_log],
        not_deployed=list(unsent),
    )


def from_record(failure: Failure) -> list[Line]:
    """The last line stays the last one, because it says whether the site works."""
    # Only a line without a hidden part is known to be Shoal's own words.
    own = set(failure.public_reason)
    lines = [Line(text) if text in own else Line("", text) for text in failure.reason]
    return [*lines[:-1], *(Line(f"  {LOG_PREFIX}", text, is_log=True) for text in failure.log), *lines[-1:]]
