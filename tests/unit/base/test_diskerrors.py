"""How a disk that refuses a write is called."""

import errno
import os
import sqlite3
from pathlib import Path

import pytest

from api.errors import Internal
from base import diskerrors


@pytest.fixture(autouse=True)
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setattr(diskerrors, "_data_root", tmp_path)
    return tmp_path


def full(path: str | None = None) -> OSError:
    return OSError(errno.ENOSPC, "No space left on device", path)


def test_a_full_disk_error_names_the_free_space(home: Path) -> None:
    for error in (full(), full(str(home / "layers/x")), full("relative")):
        assert diskerrors.describe(error).startswith(f"no space left on {home} (")
        assert diskerrors.describe(error).endswith("B free)")
    assert diskerrors.describe(full("/proc/gone/x")).startswith("disk error on /proc/gone/x")


def test_a_read_only_and_a_failing_disk(home: Path) -> None:
    assert diskerrors.describe(OSError(errno.EROFS, "Read-only file system")) == f"the disk of {home} is read-only"
    assert diskerrors.describe(OSError(errno.EIO, "Input/output error")) == f"disk error on {home}: Input/output error"


def test_a_full_disk_is_a_disk_failure_but_a_missing_file_or_bad_value_is_not() -> None:
    assert diskerrors.is_disk_failure(full())
    assert not diskerrors.is_disk_failure(FileNotFoundError(errno.ENOENT, "No such file"))
    assert not diskerrors.is_disk_failure(sqlite3.IntegrityError("UNIQUE"))
    assert not diskerrors.is_disk_failure(ValueError("x"))


def test_errors_tell_users_of_their_cause(home: Path) -> None:
    def fail(cause: OSError) -> Internal:
        try:
            try:
                raise cause
            except OSError as error:
                raise Internal(f"layer 3 can't be unpacked: {error}") from error
        except Internal as error:
            return error

    assert fail(full()).message.startswith(f"layer 3 can't be unpacked: no space left on {home} (")
    plain = OSError(errno.ENOENT, "No such file")
    own = fail(full())
    own.__cause__ = own
    assert own.message.startswith("layer 3 can't be unpacked")
    assert fail(plain).message == "layer 3 can't be unpacked: No such file"


@pytest.mark.parametrize("chained", [True, False])
def test_errors_show_no_python_errno_text(chained: bool) -> None:
    with pytest.raises(Internal) as raised:  # noqa: PT012 - the error needs its context
        try:
            raise OSError(errno.ENOTCONN, "Transport endpoint is not connected", "/mnt/nas")
        except OSError as error:
            raise Internal(f"failed to start container: {error}") from (error if chained else None)
    assert raised.value.message == "failed to start container: /mnt/nas: Transport endpoint is not connected"


def test_a_full_disk_is_known_by_the_cause_and_not_by_the_message() -> None:
    error = Internal("failed to create the container")
    error.__cause__ = full()
    assert diskerrors.is_caused_by_full_disk(error)
    error.__cause__ = OSError(errno.EIO, "Input/output error")
    assert not diskerrors.is_caused_by_full_disk(error)
    assert not diskerrors.is_caused_by_full_disk(Internal("another node has no space left on /var/lib/shoal"))


@pytest.mark.parametrize("chained", [True, False])
def test_an_error_whose_message_names_a_full_disk_of_this_host_is_caused_by_it(chained: bool) -> None:
    with pytest.raises(Internal) as raised:  # noqa: PT012 - the error needs its context
        try:
            raise full()
        except OSError as error:
            raise Internal(f"failed to create the volume: {error}") from (error if chained else None)
    assert diskerrors.NO_SPACE in raised.value.message
    assert diskerrors.is_caused_by_full_disk(raised.value)


@pytest.mark.parametrize("free", [0, 100])
def test_a_database_error_is_caused_by_a_full_disk_if_nothing_is_free(
    free: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """SQLite reports SQLITE_IOERR if it cannot grow its index of the log."""
    usage = os.statvfs_result((4096, 4096, 1000, free, free, 10, 5, 5, 0, 255))
    monkeypatch.setattr(os, "statvfs", lambda _: usage)
    error = sqlite3.OperationalError("disk I/O error")
    error.sqlite_errorcode = sqlite3.SQLITE_IOERR_SHMSIZE
    assert (diskerrors.NO_SPACE in diskerrors.describe(error)) == diskerrors.is_caused_by_full_disk(error) == (not free)
