"""Makes system call filters quicker. Pure.

libseccomp's programs compare the call's number with one number after the other, and the kernel runs through such a
program for each call that exists, whenever a process takes the filter on.

Most calls are allowed or refused whatever their arguments. For these a search tree comes before the program, which
remains for all other calls.
"""

import struct
from collections.abc import Sequence
from typing import Final, NamedTuple

import msgspec

ARCHITECTURES: Final = {"x86_64": (0xC000003E, 0x40000003), "aarch64": (0xC00000B7, 0x40000028)}
"""By the machine: the kernel's names for its own calls and for those of 32-bit programs."""
INSTRUCTIONS_MAX: Final = 4096
STEPS_MAX: Final = 50_000
"""A program that takes longer to look through stays as it is."""
_FORMAT = struct.Struct("=HBBI")
_LOAD, _JUMP, _EQUAL, _ABOVE, _AT_LEAST, _RETURN = 0x20, 0x05, 0x15, 0x25, 0x35, 0x06
_NUMBER, _ARCHITECTURE = 0, 4
"""Offsets in the data of a filter."""
_LAST = 0xFFFFFFFF
_FAR = 255
"""The longest jump of a comparison."""


class Instruction(NamedTuple):
    code: int
    yes: int
    no: int
    value: int


class Decision(NamedTuple):
    """For the calls from `first` on, up to the next decision."""

    first: int
    result: int | None
    """None: arguments matter, too."""


class _State(msgspec.Struct, frozen=True):
    """The calls with numbers from `first` to `last`, without `missing`, at a position in the program."""

    position: int
    loaded: int | None
    """The offset of the last load."""
    first: int
    last: int
    missing: frozenset[int]


def read(program: bytes) -> list[Instruction]:
    return [Instruction(*fields) for fields in _FORMAT.iter_unpack(program)]


def encode_program(program: Sequence[Instruction]) -> bytes:
    return b"".join(_FORMAT.pack(*instruction) for instruction in program)


def optimize(program: bytes, machine: str) -> bytes:
    """A program that decides alike. The same program for an unknown machine, or if it would get too long."""
    own = read(program)
    trees = [
        (architecture, [_load_instruction(_NUMBER), *_build_search_tree(list_decisions(own, architecture))])
        for architecture in ARCHITECTURES.get(machine, ())
    ]
    head = [_load_instruction(_ARCHITECTURE)]
    for architecture, tree in trees:
        # A far jump over the tree, for any other architecture.
        head += [Instruction(_EQUAL, 1, 0, architecture), Instruction(_JUMP, 0, 0, len(tree)), *tree]
    total = len(head) + len(own)
    if not trees or total > INSTRUCTIONS_MAX:
        return program
    placed = [_to_program(instruction, len(head) - position - 1) for position, instruction in enumerate(head)]
    return encode_program([*placed, *own])


def list_decisions(program: Sequence[Instruction], architecture: int) -> list[Decision]:
    """What a program says of all calls of an architecture, in their order."""
    open_ = [_State(0, None, 0, _LAST, frozenset())]
    ranges: dict[int, int | None] = {}
    """By the first call of each."""
    single: dict[int, int | None] = {}
    for _ in range(STEPS_MAX):
        if not open_:
            break
        state = open_.pop()
        outcome = (
            _simulate_step(program[state.position], state, architecture) if state.position < len(program) else None
        )
        if isinstance(outcome, list):
            open_ += [
                successor for successor in outcome if successor.first <= successor.last and not _is_empty(successor)
            ]
        elif state.first == state.last:
            single[state.first] = outcome
        else:
            ranges[state.first] = outcome
    if open_:
        return [Decision(0, None)]
    return _merge_decisions(ranges, single)


def _is_empty(state: _State) -> bool:
    return state.first == state.last and state.first in state.missing


def _merge_decisions(ranges: dict[int, int | None], single: dict[int, int | None]) -> list[Decision]:
    """Ranges, with single calls that stand out of them."""
    merged: list[Decision] = []
    around: int | None = None
    for start in sorted({*ranges, *single, *(call + 1 for call in single if call < _LAST)}):
        around = ranges.get(start, around)
        result = single.get(start, around)
        if not merged or merged[-1].result != result:
            merged.append(Decision(start, result))
    return merged


def _simulate_step(at: Instruction, state: _State, architecture: int) -> list[_State] | int | None:
    """What comes next, or the result; None where a program looks at arguments."""
    if at.code == _RETURN:
        return at.value
    if at.code == _LOAD:
        return None if at.value not in (_NUMBER, _ARCHITECTURE) else [_advance_state(state, 0, loaded=at.value)]
    if at.code == _JUMP:
        return [_advance_state(state, at.value)]
    if at.code not in (_EQUAL, _ABOVE, _AT_LEAST) or state.loaded is None:
        return None
    if state.loaded == _ARCHITECTURE:
        holds = {_EQUAL: architecture == at.value, _ABOVE: architecture > at.value, _AT_LEAST: architecture >= at.value}
        return [_advance_state(state, at.yes if holds[at.code] else at.no)]
    if at.code == _EQUAL:
        if not state.first <= at.value <= state.last or at.value in state.missing:
            return [_advance_state(state, at.no)]
        rest = _State(state.position + 1 + at.no, _NUMBER, state.first, state.last, state.missing | {at.value})
        return [_State(state.position + 1 + at.yes, _NUMBER, at.value, at.value, frozenset()), rest]
    border = at.value + (at.code == _ABOVE)
    low = _State(state.position + 1 + at.no, _NUMBER, state.first, min(state.last, border - 1), state.missing)
    return [low, _State(state.position + 1 + at.yes, _NUMBER, max(state.first, border), state.last, state.missing)]


def _advance_state(state: _State, over: int, loaded: int | None = None) -> _State:
    now_loaded = state.loaded if loaded is None else loaded
    return _State(state.position + 1 + over, now_loaded, state.first, state.last, state.missing)


def _load_instruction(offset: int) -> Instruction:
    return Instruction(_LOAD, 0, 0, offset)


_ASK = Instruction(_JUMP, 0, 0, _LAST)
"""Stands for a jump to the program."""


def _to_program(at: Instruction, distance: int) -> Instruction:
    return Instruction(_JUMP, 0, 0, distance) if at == _ASK else at


def _build_search_tree(decisions: Sequence[Decision]) -> list[Instruction]:
    if len(decisions) == 1:
        return [_ASK if decisions[0].result is None else Instruction(_RETURN, 0, 0, decisions[0].result)]
    middle = len(decisions) // 2
    low, high = _build_search_tree(decisions[:middle]), _build_search_tree(decisions[middle:])
    border = decisions[middle].first
    if len(low) <= _FAR:
        return [Instruction(_AT_LEAST, len(low), 0, border), *low, *high]
    return [Instruction(_AT_LEAST, 0, 1, border), Instruction(_JUMP, 0, 0, len(low)), *low, *high]
