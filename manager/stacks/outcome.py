"""Limits what a client reports at the end of a deployment, because it goes into the Raft log. Pure.

Too much is cut off and not refused: the result of a deployment must be recorded in any case.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from itertools import islice
from typing import Final

from api.types.stacks import Failure, SetVariable

LINES_MAX: Final = 40
LINE_BYTES_MAX: Final = 400
ADDRESSES_MAX: Final = 50
NAMES_MAX: Final = 200
NAME_BYTES_MAX: Final = 200
VARIABLES_BYTES_MAX: Final = 50_000
_VARIABLE_OVERHEAD_BYTES: Final = 24


def limit_failure(failure: Failure) -> Failure:
    """The reason begins with what matters most, and a log ends with it."""
    return Failure(
        reason=[_truncate_to_bytes(line, LINE_BYTES_MAX) for line in failure.reason[:LINES_MAX]],
        log=[_truncate_to_bytes(line, LINE_BYTES_MAX) for line in failure.log[-LINES_MAX:]],
        not_deployed=[_truncate_to_bytes(name, NAME_BYTES_MAX) for name in failure.not_deployed[:NAMES_MAX]],
    )


def limit_addresses(addresses: Mapping[str, str]) -> dict[str, str]:
    entries = islice(addresses.items(), ADDRESSES_MAX)
    return {
        _truncate_to_bytes(address, NAME_BYTES_MAX): _truncate_to_bytes(state, NAME_BYTES_MAX)
        for address, state in entries
    }


def limit_variables(variables: Sequence[SetVariable]) -> list[SetVariable]:
    kept = []
    size = 0
    for variable in variables:
        size += len(f"{variable.name}{variable.file}{variable.service}".encode()) + _VARIABLE_OVERHEAD_BYTES
        if size > VARIABLES_BYTES_MAX:
            break
        kept.append(variable)
    return kept


def _truncate_to_bytes(text: str, size: int) -> str:
    return text[:size].encode()[:size].decode(errors="ignore")
