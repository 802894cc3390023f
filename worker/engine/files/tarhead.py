"""Heads of tar members, made fast: heads are most of the cost of an archive of many small files. Pure.

`tarfile` is twenty times slower, and makes only the heads that are out of the ordinary: those with long or non-ASCII
names, links, devices, large numbers or extended attributes.
"""

import tarfile

_KINDS = {
    kind: kind + bytes(100) + tarfile.POSIX_MAGIC + bytes(tarfile.BLOCKSIZE - 265)
    for kind in (tarfile.REGTYPE, tarfile.DIRTYPE)
}
"""The rest of a head after the checksum."""
_SUMS = {kind: sum(rest) + 8 * ord(" ") for kind, rest in _KINDS.items()}
"""The checksum counts itself as spaces."""
_ZEROS = [bytes(100 - length) for length in range(101)]
_ID_END, _SIZE_END = 8**7, 8**11


def encode_plain_header(item: tarfile.TarInfo) -> bytes:
    """The head of a file or directory; b"" if its description does not fit into a plain one."""
    name = item.name
    if item.type == tarfile.DIRTYPE and not name.endswith("/"):
        name += "/"
    if not (
        len(name) <= 100
        and name.isascii()
        and item.type in _KINDS
        and not item.pax_headers
        and item.uid < _ID_END
        and item.gid < _ID_END
        and item.size < _SIZE_END
        and isinstance(item.mtime, int)  # fractions go into an extended head
        and 0 <= item.mtime < _SIZE_END
    ):
        return b""
    path = name.encode("ascii")
    numbers = b"%07o\0%07o\0%07o\0%011o\0%011o\0" % (item.mode, item.uid, item.gid, item.size, item.mtime)
    checksum = sum(path) + sum(numbers) + _SUMS[item.type]
    return b"%b%b%b%06o\0 %b" % (path, _ZEROS[len(path)], numbers, checksum, _KINDS[item.type])


def encode_header(item: tarfile.TarInfo) -> bytes:
    """The head of any member, after an extended head where the description needs one."""
    return encode_plain_header(item) or item.tobuf(tarfile.PAX_FORMAT, "utf-8", "surrogateescape")
