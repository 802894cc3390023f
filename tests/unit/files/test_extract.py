"""Unpacking archives: faithful to good ones, and not one byte outside of the root for hostile ones."""

import contextlib
import io
import os
import stat
import struct
import tarfile
import threading
from pathlib import Path

import pytest

from api.errors import InvalidArgument
from tests.support.extract import CHARACTER, DIRECTORY, FIFO, HOSTILE, LINK, SYMLINK, Place, place
from tests.unit.images.archives import member, tar
from worker.engine.files import limits
from worker.engine.files.compression import LayerReader
from worker.engine.files.extract import ExtractOptions
from worker.engine.files.tarstream import TarReader

__all__ = ["place"]  # fixtures

pytestmark = [pytest.mark.root, pytest.mark.skipif(os.geteuid() != 0, reason="owners, devices and xattrs need root")]


@pytest.mark.parametrize("name", HOSTILE)
def test_hostile_archives_write_nothing_outside_the_root(place: Place, name: str) -> None:
    """The check is the fixture's; whether the archive is refused or confined is up to the extractor."""
    with contextlib.suppress(InvalidArgument):
        place.extract(HOSTILE[name](place))


@pytest.mark.parametrize("name", ["dotdot", "dotdot inside", "hard link up", "whiteout up", "whiteout of dotdot"])
def test_a_path_that_escapes_the_root_is_refused_by_name(place: Place, name: str) -> None:
    with pytest.raises(InvalidArgument, match=r"(points outside of its root|invalid whiteout)"):
        place.extract(HOSTILE[name](place))


def test_absolute_symlinks_resolve_inside_the_root(place: Place) -> None:
    place.extract(tar(member("real", type=DIRECTORY, mode=0o755), member("d", type=SYMLINK, linkname="/real"),
                      member("d/f", b"x")))  # fmt: skip
    assert (place.root / "real/f").read_bytes() == b"x"


def test_extraction_keeps_file_attributes_and_special_files(place: Place) -> None:
    capability = struct.pack("<IIIII", 0x02000001, 1 << 10, 0, 0, 0)
    archive = tar(
        member("dir", type=DIRECTORY, mode=0o1777, uid=7, gid=8),
        member("dir/f", b"abc", mode=0o4755, uid=1, gid=2,
               pax_headers={"SCHILY.xattr.security.capability": capability.decode("latin-1"),
                            "mtime": "1500000000.25"}),
        member("dir/s", type=SYMLINK, linkname="nowhere", uid=3, gid=4),
        member("dir/h", type=LINK, linkname="dir/f"),
        member("null", type=CHARACTER, devmajor=1, devminor=3, mode=0o666),
        member("pipe", type=FIFO, mode=0o600),
    )  # fmt: skip
    place.extract(archive)
    directory, file = (place.root / "dir").stat(), (place.root / "dir/f").stat()
    assert (stat.S_IMODE(directory.st_mode), directory.st_uid, directory.st_gid) == (0o1777, 7, 8)
    assert directory.st_mtime == 1_500_000_000
    assert (stat.S_IMODE(file.st_mode), file.st_uid, file.st_gid, file.st_nlink) == (0o4755, 1, 2, 2)
    assert file.st_mtime_ns == 1_500_000_000_250_000_000
    assert os.getxattr(place.root / "dir/f", "security.capability")[:4] == capability[:4]
    link = (place.root / "dir/s").lstat()
    assert (link.st_uid, os.readlink(place.root / "dir/s")) == (3, "nowhere")
    assert (place.root / "null").stat().st_rdev == os.makedev(1, 3)
    assert stat.S_ISFIFO((place.root / "pipe").stat().st_mode)


class TestWhiteouts:
    def is_whiteout(self, path: Path) -> bool:
        info = path.lstat()
        return stat.S_ISCHR(info.st_mode) and info.st_rdev == 0

    def opaque(self, path: Path) -> bool:
        return "trusted.overlay.opaque" in os.listxattr(path)

    def test_extracting_a_deleted_file(self, place: Place) -> None:
        place.extract(tar(member("etc/.wh.gone")))
        assert self.is_whiteout(place.root / "etc/gone")

    def test_extracting_an_opaque_directory(self, place: Place) -> None:
        place.extract(tar(member("d", type=DIRECTORY, mode=0o755), member("d/.wh..wh..opq"), member("d/f", b"x")))
        assert self.opaque(place.root / "d")
        assert os.listdir(place.root / "d") == ["f"]

    @pytest.mark.parametrize("first", [True, False])
    def test_a_directory_with_a_whiteout_of_its_name_becomes_opaque(self, place: Place, first: bool) -> None:
        mark, new = member(".wh.d"), member("d", type=DIRECTORY, mode=0o755)
        place.extract(tar(*((mark, new) if first else (new, mark))))
        assert self.opaque(place.root / "d")

    def test_a_file_wins_over_its_own_whiteout(self, place: Place) -> None:
        place.extract(tar(member("f", b"x"), member(".wh.f")))
        assert (place.root / "f").read_bytes() == b"x"

    def test_bookkeeping_of_aufs_is_no_content(self, place: Place) -> None:
        place.extract(tar(member(".wh..wh.plnk/1.2", b"x"), member(".wh..wh.aufs", b"")))
        assert os.listdir(place.root) == []

    def test_overlay_attributes_are_not_taken_from_archives(self, place: Place) -> None:
        forged = {"SCHILY.xattr.trusted.overlay.redirect": "/etc", "SCHILY.xattr.user.kept": "1"}
        place.extract(tar(member("f", b"", pax_headers=forged)))
        assert "trusted.overlay.redirect" not in os.listxattr(place.root / "f")

    def test_whiteouts_are_plain_files_outside_layers(self, place: Place) -> None:
        place.extract(tar(member(".wh.f", b"x")), ExtractOptions())
        assert (place.root / ".wh.f").read_bytes() == b"x"


def test_later_members_replace_earlier_ones(place: Place) -> None:
    place.extract(tar(member("x/y/z", b"deep"), member("x", b"file now"), member("x", b"again")))
    assert (place.root / "x").read_bytes() == b"again"


def test_a_hard_link_to_itself_keeps_the_file(place: Place) -> None:
    place.extract(tar(member("f", b"x"), member("f", type=LINK, linkname="f")))
    assert (place.root / "f").read_bytes() == b"x"


def test_replacing_a_file_with_another_type_can_be_forbidden(place: Place) -> None:
    (place.root / "d").mkdir()
    (place.root / "f").touch()
    with pytest.raises(InvalidArgument, match="cannot overwrite directory 'd' with non-directory"):
        place.extract(tar(member("d", b"x")), ExtractOptions(keep_kinds=True))
    with pytest.raises(InvalidArgument, match="cannot overwrite non-directory 'f' with directory"):
        place.extract(tar(member("f", type=DIRECTORY)), ExtractOptions(keep_kinds=True))


def test_one_owner_can_be_forced_for_all_files(place: Place) -> None:
    place.extract(tar(member("a/b", b"x", uid=1, gid=1)), ExtractOptions(owner=(5, 6)))
    for path in ("a", "a/b"):
        assert (place.root / path).stat().st_uid == 5


class TestDamage:
    def test_a_cut_archive_names_the_member(self, place: Place) -> None:
        with pytest.raises(InvalidArgument, match="unexpected end of archive in 'big'"):
            place.extract(tar(member("big", b"x" * 5000))[:2000])

    def test_extraction_refuses_a_wrong_checksum(self, place: Place) -> None:
        archive = bytearray(tar(member("first"), member("second")))
        archive[512 + 1] ^= 0x40
        with pytest.raises(InvalidArgument, match="after 'first': wrong checksum"):
            place.extract(bytes(archive))

    def test_extraction_refuses_data_that_is_not_tar(self, place: Place) -> None:
        with pytest.raises(InvalidArgument):
            place.extract(b"\x7fELF" + os.urandom(4000))

    def test_extraction_refuses_a_huge_extended_header(self) -> None:
        header = tarfile.TarInfo("x")
        header.type, header.size = tarfile.XHDTYPE, limits.PAX_MAX + 1
        with pytest.raises(InvalidArgument, match="extended header"):
            list(TarReader(io.BytesIO(header.tobuf(tarfile.USTAR_FORMAT))))

    def test_extraction_refuses_a_path_that_is_too_long(self) -> None:
        with pytest.raises(InvalidArgument, match=f"longer than {limits.PATH_MAX}"):
            list(TarReader(io.BytesIO(tar(member("a/" * 3000 + "f")))))

    def test_extraction_refuses_a_name_that_is_too_long_for_the_file_system(self, place: Place) -> None:
        with pytest.raises(InvalidArgument, match="failed to extract 'nnnn"):
            place.extract(tar(member("n" * 300, b"x")))

    def test_extraction_refuses_files_that_are_too_large_together(
        self, place: Place, monkeypatch: pytest.MonkeyPatch
    ) -> None:
        """Refused at the header: no byte of what goes beyond is read or written."""
        huge = tarfile.TarInfo("huge")
        huge.size = limits.UNPACKED_MAX + 1
        archive = tar(member("small", b"x" * 512))[:1024] + huge.tobuf(tarfile.GNU_FORMAT)
        with pytest.raises(InvalidArgument, match=f"more than {limits.UNPACKED_MAX} bytes in its files .at 'huge'"):
            place.extract(archive)
        assert [path.name for path in place.root.iterdir()] == ["small"]
        monkeypatch.setattr(limits, "UNPACKED_MAX", 1000)
        with pytest.raises(InvalidArgument, match="at 'second'"):
            place.extract(tar(member("first", b"x" * 600), member("second", b"x" * 600)))

    def test_extraction_refuses_too_many_members(self, monkeypatch: pytest.MonkeyPatch) -> None:
        """Headers that only describe others count as well: an archive of nothing else has an end."""
        monkeypatch.setattr(limits, "MEMBERS_MAX", 10)
        assert len(list(TarReader(io.BytesIO(tar(*(member(str(number)) for number in range(10))))))) == 10
        header = tarfile.TarInfo("x")
        header.type = tarfile.GNUTYPE_LONGNAME
        for archive in (tar(*(member(str(number)) for number in range(11))), header.tobuf(tarfile.GNU_FORMAT) * 11):
            with pytest.raises(InvalidArgument, match="more than 10 members"):
                list(TarReader(io.BytesIO(archive)))

    def test_extraction_refuses_global_records_without_end(self) -> None:
        def records(number: int) -> bytes:
            return tarfile.TarInfo.create_pax_global_header({f"SCHILY.xattr.user.{number}": "x" * 10_000})

        with pytest.raises(InvalidArgument, match="global records are larger"):
            list(TarReader(io.BytesIO(records(1) + records(2))))

    def test_global_records_without_an_effect_are_dropped(self) -> None:
        """Each member would pay for all of them again."""
        unused = {f"key{number}": "" for number in range(50_000)}
        header = tarfile.TarInfo.create_pax_global_header(unused | {"uid": "7", "SCHILY.xattr.user.a": "b"})
        members = list(TarReader(io.BytesIO(header * 3 + tar(member("first"), member("second")))))
        assert [(entry.uid, entry.xattrs) for entry in members] == [(7, {"user.a": b"b"})] * 2

    def test_more_directories_than_fit_in_memory(self, place: Place, monkeypatch: pytest.MonkeyPatch) -> None:
        monkeypatch.setattr(limits, "DIRECTORY_NAMES_MAX", 1000)
        with pytest.raises(InvalidArgument, match="too many directories"):
            place.extract(tar(*(member(f"{'n' * 100}{number}", type=DIRECTORY) for number in range(11))))

    def test_extraction_refuses_padding_without_end(self, monkeypatch: pytest.MonkeyPatch) -> None:
        monkeypatch.setattr(limits, "TRAILING_MAX", 2 << 20)
        for extra, fits in ((1 << 20, True), (5 << 20, False)):
            plain = io.BufferedReader(io.BytesIO(tar(member("a")) + bytes(extra)))  # type: ignore[arg-type]
            layer = LayerReader(plain, threading.Event())
            list(TarReader(layer))
            with contextlib.nullcontext() if fits else pytest.raises(InvalidArgument, match="after the end"):
                layer.finish()

    def test_an_unknown_format_of_sparse_files_is_refused_clearly(self) -> None:
        records = {"GNU.sparse.major": "2", "GNU.sparse.realsize": "1"}
        with pytest.raises(InvalidArgument, match="sparse file 's' has an unsupported format"):
            list(TarReader(io.BytesIO(tar(member("s", pax_headers=records)))))


@pytest.mark.parametrize("format_", [tarfile.USTAR_FORMAT, tarfile.GNU_FORMAT, tarfile.PAX_FORMAT])
def test_the_reader_reads_archives_of_pythons_tarfile(format_: int) -> None:
    output = io.BytesIO()
    wanted = [
        "short",
        "d/" * 60 + "prefix",
        *(["l" * 200 + "/" + "n" * 120] if format_ != tarfile.USTAR_FORMAT else []),
    ]
    with tarfile.open(fileobj=output, mode="w", format=format_) as archive:
        for name in wanted:
            info, data = member(name, b"data", uid=70000, mode=0o640)
            archive.addfile(info, io.BytesIO(data))
    reader = TarReader(io.BytesIO(output.getvalue()))
    found = [(one.name, one.uid, one.mode, one.size, reader.read(100)) for one in reader]
    assert found == [(name, 70000, 0o640, 4, b"data") for name in wanted]
