"""The limits of a Dockerfile, and the budget for evaluating it. Pure.

A short file can ask for any amount of work: each `ENV a=$a$a` doubles a value. So everything whose cost is not
proportional to the text that causes it is paid from one budget for each build, before it is done.
"""

from api.errors import InvalidArgument

INSTRUCTIONS_MAX = 10_000
"""Of a Dockerfile, and of the ONBUILD triggers of an image."""
STAGES_MAX = 1_000
WORDS_MAX = 10_000
"""The arguments of one instruction, and also its flags."""
VARIABLES_MAX = 10_000
"""The environment of a stage, and also its build arguments."""
DEPTH_MAX = 100
"""Variables within variables, as in `${a:-${b}}`."""
STEPS_MAX = 10_000_000
"""A step takes about a microsecond."""
CHARACTERS_MAX = 64 << 20
"""The text that variables insert."""


class Budget:
    """What is left of the limits. The stages and platforms of one build share it."""

    def __init__(self, steps: int = STEPS_MAX) -> None:
        self.steps = steps
        self.characters = CHARACTERS_MAX

    def spend(self, steps: int) -> None:
        """Raises InvalidArgument."""
        self.steps -= steps
        if self.steps < 0:
            raise InvalidArgument(f"the Dockerfile is too complex: its evaluation takes more than {STEPS_MAX:,} steps")

    def spend_characters(self, characters: int) -> None:
        """Pay for the value of a variable. Raises InvalidArgument."""
        self.characters -= characters
        if self.characters < 0:
            raise InvalidArgument(
                f"the Dockerfile is too large: its variables expand to more than {CHARACTERS_MAX >> 20} MiB"
            )


def check_count(count: int, limit: int, what: str) -> None:
    """Raises InvalidArgument above the limit."""
    if count > limit:
        raise InvalidArgument(f"too many {what}: the limit is {limit:,}")
