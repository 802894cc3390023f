"""Ids of containers and of the host."""

import pytest

from api.errors import InvalidArgument
from worker.engine.idmap import NOBODY, SAME, IdMap, Range, join_ranges

IDS = IdMap(join_ranges([(1000, 10), (5000, 5)]), join_ranges([(2000, 20)]))
CAPABILITY = bytes.fromhex("01000002 00200000 00000000 00000000 00000000")


def test_id_ranges_are_contiguous_inside_the_namespace() -> None:
    assert IDS.uids == (Range(0, 1000, 10), Range(10, 5000, 5))
    assert IDS.root == (1000, 2000)
    assert IDS.to_host_ids(12, 3) == (5002, 2003)
    assert IDS.to_container_ids(5002, 2003) == (12, 3)


def test_an_id_without_a_counterpart() -> None:
    assert IDS.to_container_ids(0, 2020) == (NOBODY, NOBODY)
    with pytest.raises(InvalidArgument, match="Container ID 15 cannot be mapped to a host ID"):
        IDS.to_host_ids(15, 0)


def test_without_ranges_ids_are_unchanged() -> None:
    assert SAME.root == (0, 0)
    assert SAME.to_container_ids(*SAME.to_host_ids(70000, 3)) == (70000, 3)
    assert SAME.capability_inside(SAME.capability_outside(CAPABILITY)) == CAPABILITY


def test_file_capabilities_apply_only_to_the_remapped_root() -> None:
    there = IDS.capability_outside(CAPABILITY)
    assert there == bytes.fromhex("01000003") + CAPABILITY[4:] + (1000).to_bytes(4, "little")
    assert IDS.capability_outside(there) == there
    assert IDS.capability_inside(there) == CAPABILITY
    foreign = there[:-4] + bytes(4)
    assert IDS.capability_inside(foreign) == foreign
