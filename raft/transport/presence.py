"""Distinguishes a member that has moved from a clone of it. Pure bookkeeping on monotonic seconds."""

PRESENT_S = 2.0
"""A member that was heard at its recorded address within this time has not moved."""


class Presence:
    """When each member last called from the address that the membership has for it."""

    def __init__(self) -> None:
        self._heard: dict[int, tuple[str, float]] = {}

    def responds_elsewhere(self, peer: int, addr: str, recorded: str | None, now: float) -> bool:
        """Whether a member that is said to be at `addr` is alive at another address, the recorded one."""
        heard = self._heard.get(peer)
        return heard is not None and heard[0] == recorded != addr and now - heard[1] < PRESENT_S

    def admit(self, peer: int, addr: str, recorded: str | None, now: float) -> bool:
        """Note a message from `addr`. False if it comes from a clone."""
        if addr == recorded:
            self._heard[peer] = (addr, now)
        return not self.responds_elsewhere(peer, addr, recorded, now)
