"""Shared by the tests of dns."""

import random
from collections.abc import Callable

from worker.engine.networks.dns.responses import Forward, Reply, read
from worker.engine.networks.dns.responses import answer as answer_found

ADDRESSES = {"web": ["10.0.0.2", "10.0.0.3"], "many": [f"10.1.0.{last}" for last in range(1, 200)]}


def lookup(name: str) -> list[str] | None:
    found = ADDRESSES.get(name.lower())
    return list(found) if found else None


def reverse(address: str) -> str | None:
    return "web.blue" if address == "10.0.0.2" else None


def answer(
    wire: bytes,
    lookup: Callable[[str], list[str] | None],
    reverse: Callable[[str], str | None],
    chance: random.Random,
    *,
    udp: bool,
) -> Reply | Forward:
    """Read a message, look it up, and answer."""
    question = read(wire)
    if isinstance(question, Reply):
        return question
    addresses = lookup(question.name) if question.name else None
    name = reverse(question.address) if question.address else None
    return answer_found(question, addresses, name, chance, udp=udp)
