"""dockerd's key-value files, read without their program."""

import pytest

from api.errors import InvalidArgument
from cli.host.dockerimport.boltfile import fnv_hash, parse_file
from tests.unit.cli.dockerimport.root import PAGE, bolt, large_bolt

ITEMS = {f"key {number:02}".encode(): b"value" * number for number in range(20)}


@pytest.mark.parametrize("data", [bolt({b"things": ITEMS}), large_bolt(b"things", ITEMS)])
def test_a_bucket_is_read_in_order(data: bytes) -> None:
    assert list(parse_file(data).at(b"things").values()) == sorted(ITEMS.items())
    assert list(parse_file(data).at(b"other", b"things").items()) == []


def test_a_value_may_span_pages() -> None:
    large = {b"a": b"small", b"b": b"x" * 3 * PAGE}
    assert dict(parse_file(large_bolt(b"things", large)).at(b"things").values()) == large


def test_nested_buckets_are_read() -> None:
    top = parse_file(bolt({b"a": {b"b": {b"c": b"deep"}, b"d": b"value"}}))
    assert list(top.at(b"a", b"b").values()) == [(b"c", b"deep")]
    assert [key for key, _ in top.at(b"a").buckets()] == [b"b"]


def test_a_meta_page_that_is_not_whole_does_not_count() -> None:
    data = bytearray(large_bolt(b"things", ITEMS))
    data[PAGE + 30] ^= 1  # of the newer one; the older one leads nowhere
    with pytest.raises(InvalidArgument):
        list(parse_file(bytes(data)).at(b"things").values())


@pytest.mark.parametrize("cut", [0, 10, PAGE, 2 * PAGE, 2 * PAGE + 20, 3 * PAGE + 40, 5 * PAGE + 100])
def test_a_file_that_is_cut_short_is_refused(cut: int) -> None:
    with pytest.raises(InvalidArgument):
        list(parse_file(large_bolt(b"things", ITEMS)[:cut]).at(b"things").values())


def test_a_tree_that_leads_to_itself_is_refused() -> None:
    data = bytearray(large_bolt(b"things", ITEMS))
    place = 3 * PAGE + 16 + 8  # where the branch says which page is below
    data[place : place + 8] = (3).to_bytes(8, "little")
    with pytest.raises(InvalidArgument, match="page 3"):
        list(parse_file(bytes(data)).at(b"things").values())


def test_the_checksum_is_the_usual_one() -> None:
    assert fnv_hash(b"a") == 0xAF63DC4C8601EC8C
