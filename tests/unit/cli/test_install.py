"""What `shoal install` asks of a host, and who else could change what root runs as a service."""

import os
from pathlib import Path

import pytest

from api.errors import Unavailable
from cli.host.install import _need_programs, writable_ancestor

pytestmark = [pytest.mark.root, pytest.mark.skipif(os.geteuid() != 0, reason="owners need root")]


def test_missing_programs_are_named_by_their_packages() -> None:
    _need_programs("sh")
    with pytest.raises(Unavailable, match=r"apt install absent-runtime$"):
        _need_programs("absent-runtime")


def test_a_program_directory_writable_by_other_users_is_detected(tmp_path: Path) -> None:
    program = tmp_path / "shoal/bin/shoald"
    program.parent.mkdir(parents=True)
    program.write_text("")
    program.chmod(0o755)
    assert writable_ancestor(program) is None  # /tmp is open to all, but nobody can rename what is another's there
    (tmp_path / "shoal").chmod(0o777)
    assert writable_ancestor(program) == tmp_path / "shoal"
    (tmp_path / "shoal").chmod(0o755)
    os.chown(program.parent, 1000, 0)
    assert writable_ancestor(program) == program.parent
