"""The pure parts of the mesh's relay: its header and its table; and how lines with descriptors travel."""

import os
import socket
from collections import Counter

import pytest

from worker.engine.networks.proxy.channel import Channel
from worker.engine.networks.proxy.header import header
from worker.engine.networks.proxy.table import MOST_TRIES, Entry, in_turn


def test_the_header_is_as_the_format_says() -> None:
    made = header(("192.0.2.1", 56324), ("203.0.113.9", 443))
    assert made == bytes.fromhex(
        "0d0a0d0a000d0a515549540a"  # signature
        "21"  # version 2, PROXY
        "11"  # TCP over IPv4
        "000c"  # twelve bytes follow
        "c0000201" "cb007109"  # from, to
        "dc04" "01bb"
    )  # fmt: skip


def test_the_proxy_header_encodes_ipv6_addresses() -> None:
    made = header(("2001:db8::1", 56324), ("2001:db8::9", 443))
    addresses = "20010db800000000000000000000000120010db8000000000000000000000009"
    assert made[12:] == bytes.fromhex(f"21 21 0024 {addresses} dc04 01bb")


def test_local_tasks_come_first_in_round_robin_order() -> None:
    entry = Entry(80, ("a", "b", "c"), ("x", "y"))
    assert in_turn(entry, 0) == ["a", "b", "c", "x", "y"]
    assert in_turn(entry, 4) == ["b", "c", "a", "x", "y"]
    assert in_turn(Entry(80, (), ("x", "y")), 7) == ["y", "x"]
    assert in_turn(Entry(80), 7) == []


def test_each_task_is_first_equally_often_and_only_some_are_tried() -> None:
    tasks = tuple(f"10.0.0.{number}" for number in range(13))
    orders = [in_turn(Entry(80, tasks, ("far",)), turn) for turn in range(13 * 5)]
    assert Counter(order[0] for order in orders) == dict.fromkeys(tasks, 5)
    assert all(len(set(order)) == MOST_TRIES == len(order) for order in orders)


def test_an_entry_survives_the_way_to_the_proxy() -> None:
    entry = Entry(80, ("a",), ("x", "y"), plain=True)
    assert Entry.decode([80, ["a"], ["x", "y"], True]) == entry
    for broken in ([80, ["a"]], [None, [], [], False], 5):
        with pytest.raises((TypeError, ValueError)):
            Entry.decode(broken)


def test_each_line_arrives_with_its_own_descriptor() -> None:
    one, other = (Channel(end) for end in socket.socketpair())
    ends = os.pipe()
    long = "x" * 200_000
    one.socket.settimeout(5)
    other.socket.settimeout(5)
    one.send({"number": 1}, ends[0])
    one.send({"number": 2})
    one.send({"number": 3}, ends[1])
    found = []
    while len(found) < 3:
        found += other.read()
    assert [message["number"] for message, _ in found] == [1, 2, 3]
    first, none, third = (descriptor for _, descriptor in found)
    assert none is None
    assert first is not None
    assert third is not None
    os.write(third, b"through")
    assert os.read(first, 99) == b"through"
    one.socket.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 1 << 20)
    one.send({"text": long})
    while not (found := other.read()):
        pass
    assert found[0][0] == {"text": long}
    one.close()
    with pytest.raises(ConnectionError):
        other.read()
    other.close()
    for descriptor in (*ends, first, third):
        os.close(descriptor)
