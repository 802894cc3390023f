"""The one rule for confirmation: a step that destroys data or takes something away needs a yes on a terminal, or
`--yes`. Without either, it is refused before any change. People and scripts have the same rule.

Such a command shows its plan first, accepts `--dry-run`, and ends with the way back.
"""

import argparse
import sys
from collections.abc import Callable, Iterable
from typing import Final, Protocol

from api.errors import Cancelled, InvalidArgument
from cli import output, prompt

DRY_RUN: Final = "dry run: nothing was changed"


def add_flags(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--dry-run", action="store_true", help="only show the plan")
    parser.add_argument("-y", "--yes", action="store_true", help="do not ask for confirmation")


class Confirmable(Protocol):
    @property
    def yes(self) -> bool: ...


def require(
    args: Confirmable, statement: str = "", *, outcome: str = "nothing was changed", question: str = "Continue?"
) -> None:
    """Returns once the user has confirmed. Raises InvalidArgument without a terminal, and Cancelled after a no.

    Args:
        statement: sentences that say what the step takes away, unless a printed plan does.
        outcome: begins the error.
    """
    if args.yes:
        return
    if not prompt.has_terminal():
        if statement:
            raise InvalidArgument(f"{outcome}. {statement} To confirm that without a terminal, pass --yes")
        raise InvalidArgument(f"{outcome}: without a terminal, pass --yes")
    try:
        is_confirmed = prompt.ask(f"{statement} {question}".lstrip())
    except KeyboardInterrupt:
        raise Cancelled(f"interrupted: {outcome}") from None
    if not is_confirmed:
        raise Cancelled(outcome)


def confirm(plan: Iterable[str], args: argparse.Namespace) -> bool:
    """Prints the plan. False for a dry run. Raises as `require`."""
    for line in ("Plan:", *(f"  {step}" for step in plan)):
        output.print_message(line)
    if not args.dry_run:
        require(args)
    return not args.dry_run


def plan_and_confirm(make_plan: Callable[[], Iterable[str]], args: argparse.Namespace) -> bool:
    """As `confirm`, for a plan that needs requests of its own. With `--yes` nobody reads it, so none is made."""
    if args.yes and not args.dry_run:
        return True
    try:
        return confirm(make_plan(), args)
    except KeyboardInterrupt:
        raise Cancelled("interrupted: nothing was changed") from None


def conclude(result: str, way_back: str) -> str:
    """Prints a command's result and its last line, and returns the rest of its output, which is empty. The way back
    goes to standard error, so that it is no part of the result that a script reads."""
    output.write(sys.stdout, f"{output.with_target(result)}\n")
    output.note(way_back)
    return ""
