"""The JSON of lists, written once for each state of an item."""

import msgspec

from api.server import jsoncache
from api.server.jsoncache import Encoded
from api.types.base import Api


class Thing(Api, kw_only=True):
    id: str
    size: int


def test_items_are_written_again_after_a_change() -> None:
    listed = Encoded()
    old, other = Thing(id="a", size=1), Thing(id="b", size=2)
    first = listed.encode_each([old, other], (1, 44))
    assert msgspec.json.encode(first) == b'[{"ID":"a","Size":1},{"ID":"b","Size":2}]'
    again = listed.encode_each([Thing(id="a", size=3), other], (1, 44))
    assert bytes(again[0]) == b'{"ID":"a","Size":3}'
    assert again[1] is first[1]


def test_items_that_are_gone_are_not_kept_for_ever() -> None:
    listed = Encoded()
    many = [Thing(id=str(number), size=0) for number in range(jsoncache.SPARE + 3)]
    first = listed.encode_each(many, None)
    assert listed.encode_each(many, None)[0] is first[0]
    listed.encode_each(many[:1], None)
    assert listed.encode_each(many[:1], None)[0] is not first[0]
