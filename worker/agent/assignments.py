"""Checks and combines the messages of a dispatcher's assignment stream. Pure."""

from collections.abc import Callable, Sequence
from operator import attrgetter

from msgspec.structs import replace

from api.errors import Internal
from api.types.dispatch import AssignmentsMessage


def join_parts(parts: Sequence[AssignmentsMessage]) -> AssignmentsMessage:
    """A message from its parts; undivided fields are in the first part. Raises Internal for parts of several
    messages."""
    first = parts[0]
    if any((part.sequence, part.complete) != (first.sequence, first.complete) for part in parts):
        raise Internal(f"assignment {first.sequence} came in parts of several messages")
    return replace(
        first,
        update_tasks=[task for part in parts for task in part.update_tasks],
        update_services=[service for part in parts for service in part.update_services],
        update_dependencies=[payload for part in parts for payload in part.update_dependencies],
        more=False,
    )


def check_sequence(message: AssignmentsMessage, expected: int | None) -> None:
    """Raises Internal for a gap: a new session brings a complete assignment."""
    if expected is None and not message.complete:
        raise Internal("the first assignment is not a complete one")
    if expected is not None and message.sequence != expected:
        raise Internal(f"assignment {message.sequence} came where {expected} was due")


def combine_messages(messages: Sequence[AssignmentsMessage]) -> list[AssignmentsMessage]:
    """Fewer messages that lead to the same state. Those that remove objects without naming them stay separate."""
    result: list[AssignmentsMessage] = []
    for message in messages:
        if result and not any(part.complete or part.remove_networks for part in (result[-1], message)):
            result[-1] = _merge_messages(result[-1], message)
        else:
            result.append(message)
    return result


def _merge_messages(first: AssignmentsMessage, second: AssignmentsMessage) -> AssignmentsMessage:
    by_id, by_key = attrgetter("id"), attrgetter("key")
    return replace(
        second,
        index=max(first.index, second.index),
        update_tasks=_merge_updates(first.update_tasks, second.update_tasks, second.remove_tasks, by_id),
        remove_tasks=_merge_removals(first.remove_tasks, second.update_tasks, second.remove_tasks, by_id),
        update_networks=_merge_updates(first.update_networks, second.update_networks, (), by_id),
        update_services=_merge_updates(first.update_services, second.update_services, second.remove_services, by_key),
        remove_services=_merge_removals(first.remove_services, second.update_services, second.remove_services, by_key),
        update_dependencies=_merge_updates(
            first.update_dependencies, second.update_dependencies, second.remove_dependencies, by_id
        ),
        remove_dependencies=_merge_removals(
            first.remove_dependencies, second.update_dependencies, second.remove_dependencies, by_id
        ),
        wireguard=first.wireguard if second.wireguard is None else second.wireguard,
    )


def _merge_updates[T](
    earlier: Sequence[T], update: Sequence[T], remove: Sequence[str], key: Callable[[T], str]
) -> list[T]:
    """The latest version of each object, in the order of their first mention."""
    gone = set(remove)
    latest = {key(assignment): assignment for assignment in earlier if key(assignment) not in gone} | {
        key(assignment): assignment for assignment in update
    }
    return list(latest.values())


def _merge_removals[T](
    earlier: Sequence[str], update: Sequence[T], remove: Sequence[str], key: Callable[[T], str]
) -> list[str]:
    return sorted(set(earlier).difference(map(key, update)).union(remove))
