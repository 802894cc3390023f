"""Cuts a sequence down to the fewest commands and flags that still show a difference. Pure."""

from collections.abc import Callable, Iterator
from dataclasses import replace

from tests.differential.generator.sequence import Sequence


def cut(sequence: Sequence, shows: Callable[[Sequence], bool]) -> Sequence:
    """A part of the sequence that `shows` is true of, and of which no command and no flag can be left out.

    `shows` must be true of the whole. Large parts are tried first: most commands have nothing to do with a difference.
    """
    size = max(1, len(sequence) // 2)
    while True:
        shorter = next((smaller for smaller in _without(sequence, size) if shows(smaller)), None)
        if shorter is not None:
            sequence = shorter
        elif size > 1:
            size //= 2
        else:
            break
    while (lighter := next((smaller for smaller in _lighter(sequence) if shows(smaller)), None)) is not None:
        sequence = lighter
    return sequence


def _without(sequence: Sequence, size: int) -> Iterator[Sequence]:
    """All that is left when `size` commands in a row are taken out, from the end on."""
    for start in range(len(sequence) - size, -1, -1):
        if rest := sequence[:start] + sequence[start + size :]:
            yield rest


def _lighter(sequence: Sequence) -> Iterator[Sequence]:
    """All flags of a command taken out, then one flag of each."""
    for one_by_one in (False, True):
        for place, command in enumerate(sequence):
            if not command.flags or (not one_by_one and len(command.flags) == 1):
                continue
            choices = (
                [command.flags[:at] + command.flags[at + 1 :] for at in range(len(command.flags))]
                if one_by_one
                else [()]
            )
            for flags in choices:
                yield (*sequence[:place], replace(command, flags=flags), *sequence[place + 1 :])
