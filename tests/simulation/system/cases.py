"""Plays a fixed case in place of random steps."""

from tests.simulation.system import search
from tests.simulation.system.steps import STEPS


def play_case(play, seed=1):
    """`play` gets the user. Prints the violations that the checkers have found, and returns the exit status."""
    STEPS["case"] = (lambda user, _: play(user)), 0
    search.prepare()
    violations = search.run(seed, [("case", 0)]).violations
    for guarantee, text in violations.items():
        print(f"{guarantee}: {text}")
    return 1 if violations else 0


def play_troubled_case(play, seed):
    """For a case whose own steps are no ordinary operation, so that alerts are no violation."""

    async def play_troubled(user):
        user.had_trouble = True
        await play(user)

    return play_case(play_troubled, seed)
