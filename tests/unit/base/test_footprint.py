"""A module that is imported without the annotations of its functions."""

import msgspec

from base import footprint

SOURCE = """
import msgspec

class Point(msgspec.Struct):
    x: int

    def scaled(self, factor: int) -> Point:
        return Point(self.x * factor)

    @property
    def is_origin(self) -> bool:
        return not self.x

def origin() -> Point:
    return Point(0)
"""


def test_functions_lose_their_annotations_and_structs_still_decode(tmp_path, monkeypatch):
    (tmp_path / "annotated_sample.py").write_text(SOURCE)
    monkeypatch.syspath_prepend(tmp_path)
    module = footprint.import_module("annotated_sample")
    functions = (module.origin, module.Point.scaled, module.Point.is_origin.fget)
    assert [function.__annotations__ for function in functions] == [{}, {}, {}]
    assert msgspec.json.decode(b'{"x": 2}', type=module.Point).scaled(3) == module.Point(6)
