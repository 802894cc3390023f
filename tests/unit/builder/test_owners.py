"""Owners of copied files, as BuildKit 0.25 finds them."""

from pathlib import Path

import pytest

from api.errors import InvalidArgument
from worker.engine.builder.steps.owners import owner_by, owner_of

PASSWD, GROUPS = "root:x:0:0::/:\napp:x:5:6::/:\n", "root:x:0:\nteam:x:9:\n"


@pytest.mark.parametrize(
    ("chown", "owner", "unknown"),
    [
        ("app", (5, 6), []),
        ("app:team", (5, 9), []),
        ("7", (7, 7), []),
        ("7:team", (7, 9), []),
        ("7:", (7, 0), []),
        (":8", (0, 8), []),
        ("other", (0, 0), ["other"]),
        ("other:8", (0, 8), ["other"]),
        ("7:others", (7, 7), ["others"]),
        ("app:others", (5, 6), ["others"]),
        ("99999999999", (0, 0), ["99999999999"]),
    ],
)
def test_owners_are_resolved_by_name_and_id(chown: str, owner: tuple[int, int], unknown: list[str]) -> None:
    assert owner_by(chown, PASSWD, GROUPS) == (owner, unknown)


def test_chown_resolves_in_an_image_without_a_passwd_file(tmp_path: Path) -> None:
    assert owner_of("root", tmp_path, classic=False).owner == (0, 0)
    with pytest.raises(InvalidArgument, match="an empty image has no user or group app"):
        owner_of("app", tmp_path, classic=False)
    (tmp_path / "file").touch()
    assert owner_of("app:8", tmp_path, classic=False) == ((0, 8), ["app"])
    with pytest.raises(InvalidArgument, match="no such user: app"):
        owner_of("app:8", tmp_path, classic=True)
