"""Which members a replicated service keeps when it shrinks, and which ones it gets when it grows. Pure."""

from collections.abc import Collection, Sequence

from api.types.objects import Service
from manager.replication.members import count_members
from manager.replication.membersets import MemberSets, newest_first


def removal_order(service: Service, sets: MemberSets, order: Sequence[int], running: Collection[int]) -> list[int]:
    """Users expect the last members to go, so `order` changes only if it would leave none of the best ones.

    Args:
        running: the slots whose task has passed its health check.
    """

    def rank(number: int) -> tuple[bool, bool, bool, bool, tuple[int, ...]]:
        member = sets.get(number)
        if member is None:
            return True, True, number not in running, True, ()
        return not member.is_current, member.is_lost, number not in running, not member.is_reachable, member.age

    kept = order[max(len(order) - count_members(service.spec), 0) :]
    if not kept or min(map(rank, kept)) == min(map(rank, order)):
        return list(order)
    return sorted(order, key=rank, reverse=True)


def return_order(service: Service, sets: MemberSets, taken: Collection[int]) -> list[int]:
    """Returns the numbers that further slots get before any other."""
    free = [number for number in newest_first(sets) if number not in taken]
    # A slot that was never scaled away has only lost its tasks with their node.
    present = [number for number in free if number in service.slots and not service.slots[number].removed_at]
    first = free[:1] if lacks_current_member(sets, [*taken, *present[:1]]) else []
    return list(dict.fromkeys([*first, *present, *free]))


def lacks_current_member(sets: MemberSets, numbers: Collection[int]) -> bool:
    """Whether these slots would all wait for another one, as after the adoption of a member that was scaled away."""
    current = {number for number, member in sets.items() if member.is_current}
    return bool(current) and current.isdisjoint(numbers)
