"""Dockerfiles and lists of ignored files as editors and shells save them."""

from pathlib import Path

import pytest

from api.errors import InvalidArgument
from worker.engine.builder.context import read_dockerfile, take_dockerfile
from worker.engine.builder.dockerfile.parser import parse

TEXT = "# syntax=docker/dockerfile:1\n# größer\nFROM busybox\nRUN echo a \\\n  b\nCOPY <<END /x\nin\nEND\nCMD ls"


def saved(directory: Path, content: bytes, name: str = "Dockerfile") -> Path:
    (directory / name).write_bytes(content)
    return directory


@pytest.mark.parametrize("end", ["\n", "\r\n"])
@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_a_dockerfile_means_the_same_in_any_encoding(tmp_path: Path, encoding: str, end: str) -> None:
    """PowerShell's `>` writes UTF-16, old editors of Windows a byte order mark."""
    _, text = read_dockerfile(saved(tmp_path, TEXT.replace("\n", end).encode(encoding)), "")
    assert parse(text) == parse(TEXT)


def test_cr_ends_lines_only_in_files_without_lf() -> None:
    """A carriage return alone ends lines where nothing else does; elsewhere it is a blank."""
    plain = "FROM busybox\nCMD ls\n"
    assert parse(plain.replace("\n", "\r")) == parse(plain)
    assert parse("FROM\rbusybox\nCMD ls\n").instructions[0].args == ("busybox",)


def test_a_legacy_encoding_is_ignored_in_comments_and_otherwise_reported_with_its_line(tmp_path: Path) -> None:
    _, text = read_dockerfile(saved(tmp_path, "FROM busybox\n  # créé ici\nCMD ls\n".encode("latin-1")), "")
    assert [instruction.name for instruction in parse(text).instructions] == ["FROM", "CMD"]
    saved(tmp_path, "# Zoë\nFROM busybox\nLABEL by=Zoë\n".encode("latin-1"))
    with pytest.raises(
        InvalidArgument, match=r"^Dockerfile: line 3: byte 0xeb is not valid UTF-8: save the file as UTF-8$"
    ):
        read_dockerfile(tmp_path, "")


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
@pytest.mark.parametrize("end", ["\n", "\r\n", "\r"])
def test_a_list_of_ignored_files_in_any_form_is_obeyed(tmp_path: Path, encoding: str, end: str) -> None:
    saved(tmp_path, TEXT.encode())
    saved(tmp_path, f"Dockerfile{end}.dockerignore{end}".encode(encoding), ".dockerignore")
    assert take_dockerfile(tmp_path, "") == TEXT
    assert list(tmp_path.iterdir()) == []
