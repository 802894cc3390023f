"""Limits what a client reports about a deployment, because it goes into the Raft log. Pure.

Too much is cut off and not refused: the result of a deployment must be recorded in any case.
"""

from collections.abc import Mapping, Sequence
from itertools import islice
from typing import Final

from msgspec.structs import replace

from api.rules.labels.publishing import TRIED_PORTS_MAX
from api.types.stacks import Failure, Origin, SetVariable
from manager.store.tables import encode

LINES_MAX: Final = 40
LINE_BYTES_MAX: Final = 400
ADDRESSES_MAX: Final = 50
NAMES_MAX: Final = 200
NAME_BYTES_MAX: Final = 200
VARIABLES_BYTES_MAX: Final = 50_000
FILES_MAX: Final = 20
COMMIT_TIME_MAX: Final = 1 << 40
BUILDS_BYTES_MAX: Final = 20_000
_VARIABLE_OVERHEAD_BYTES: Final = 24


def limit_failure(failure: Failure) -> Failure:
    """The reason begins with what matters most, and a log ends with it."""
    return Failure(
        reason=[_truncate_to_bytes(line, LINE_BYTES_MAX) for line in failure.reason[:LINES_MAX]],
        public_reason=[_truncate_to_bytes(line, LINE_BYTES_MAX) for line in failure.public_reason[:LINES_MAX]],
        log=[_truncate_to_bytes(line, LINE_BYTES_MAX) for line in failure.log[-LINES_MAX:]],
        not_deployed=[_truncate_to_bytes(name, NAME_BYTES_MAX) for name in failure.not_deployed[:NAMES_MAX]],
    )


def limit_addresses(addresses: Mapping[str, str]) -> dict[str, str]:
    entries = islice(addresses.items(), ADDRESSES_MAX)
    return {
        _truncate_to_bytes(address, NAME_BYTES_MAX): _truncate_to_bytes(state, NAME_BYTES_MAX)
        for address, state in entries
    }


def limit_statuses(statuses: Mapping[str, int]) -> dict[str, int]:
    entries = islice(statuses.items(), ADDRESSES_MAX)
    return {_truncate_to_bytes(address, NAME_BYTES_MAX): status for address, status in entries}


def limit_ports(ports: Mapping[str, list[int]]) -> dict[str, list[int]]:
    entries = islice(ports.items(), ADDRESSES_MAX)
    return {_truncate_to_bytes(service, NAME_BYTES_MAX): numbers[:TRIED_PORTS_MAX] for service, numbers in entries}


def limit_variables(variables: Sequence[SetVariable]) -> list[SetVariable]:
    kept = []
    size = 0
    for variable in variables:
        size += len(f"{variable.name}{variable.file}{variable.service}".encode()) + _VARIABLE_OVERHEAD_BYTES
        if size > VARIABLES_BYTES_MAX:
            break
        kept.append(variable)
    return kept


def limit_origin(origin: Origin) -> Origin:
    def limit_names(names: Sequence[str]) -> list[str]:
        return [_truncate_to_bytes(name, NAME_BYTES_MAX) for name in names[:FILES_MAX]]

    return replace(
        origin,
        subject=_truncate_to_bytes(origin.subject, NAME_BYTES_MAX),
        files=limit_names(origin.files),
        env_files=limit_names(origin.env_files),
        images_from=_truncate_to_bytes(origin.images_from, NAME_BYTES_MAX),
        changed_values=limit_names(origin.changed_values),
        commit_time=min(max(origin.commit_time, 0), COMMIT_TIME_MAX),
        writable_copies=[name for name in origin.writable_copies[:NAMES_MAX] if len(name.encode()) <= NAME_BYTES_MAX],
        committed_files=origin.committed_files if _fits(origin.committed_files) else {},
        job_files=limit_addresses(origin.job_files),
        root_commits=limit_names(origin.root_commits),
        checkout=_truncate_to_bytes(origin.checkout, NAME_BYTES_MAX),
        private_fields=_limit_private_fields(origin.private_fields),
        # A part of them would pass for all.
        value_spans=origin.value_spans if len(encode(origin.value_spans)) <= VARIABLES_BYTES_MAX else [],
    )


def _limit_private_fields(fields: Mapping[str, list[str]]) -> dict[str, list[str]]:
    kept: dict[str, list[str]] = {}
    named = [SetVariable(name=name, service=service) for service, names in fields.items() for name in names]
    for variable in limit_variables(named):
        kept.setdefault(variable.service, []).append(variable.name)
    return kept


def _fits(files: Mapping[str, str]) -> bool:
    """A part of them would pass for all."""
    return len(files) <= FILES_MAX and all(len(text.encode()) <= NAME_BYTES_MAX for text in (*files, *files.values()))


def limit_builds(builds: Mapping[str, dict[str, str]]) -> dict[str, dict[str, str]]:
    """A build is left out as a whole, because a part of its arguments would be a wrong record."""
    kept = {}
    size = 0
    for image, arguments in builds.items():
        size += len(encode((image, arguments)))
        if size <= BUILDS_BYTES_MAX:
            kept[image] = arguments
    return kept


def _truncate_to_bytes(text: str, size: int) -> str:
    return text[:size].encode()[:size].decode(errors="ignore")
