"""Heads made fast are, byte for byte, those that `tarfile` makes: ids of layers depend on it."""

import tarfile

from hypothesis import given
from hypothesis import strategies as st

from worker.engine.files.tarhead import encode_header, encode_plain_header

ITEMS = st.builds(
    tarfile.TarInfo, st.text("ab/.é", min_size=1, max_size=8).map(lambda text: text * 15) | st.just("srv/data/file")
)
NUMBERS = st.sampled_from([0, 1, 0o644, 8**7 - 1, 8**7, 8**11 - 1, 8**11, -1])


@given(ITEMS, st.sampled_from([tarfile.REGTYPE, tarfile.DIRTYPE, tarfile.SYMTYPE]), st.tuples(*[NUMBERS] * 4))
def test_headers_match_those_of_tarfile(item: tarfile.TarInfo, kind: bytes, numbers: tuple[int, int, int, int]) -> None:
    item.type, item.mode, item.size = kind, 0o4755, abs(numbers[0])
    item.uid, item.gid, item.mtime = abs(numbers[1]), abs(numbers[2]), numbers[3]
    item.linkname = "there" if kind == tarfile.SYMTYPE else ""
    assert encode_header(item) == item.tobuf(tarfile.PAX_FORMAT, "utf-8", "surrogateescape")


def test_ordinary_members_are_made_fast() -> None:
    item = tarfile.TarInfo("etc")
    item.type = tarfile.DIRTYPE
    assert encode_plain_header(item)
    assert encode_plain_header(tarfile.TarInfo("etc/passwd"))
