"""Whether a container's profile is there."""

from pathlib import Path

import pytest

from api.errors import InvalidArgument
from worker.engine.runtime import apparmor


def test_apparmor_may_be_missing_or_switched_off(tmp_path: Path) -> None:
    switch = tmp_path / "enabled"
    assert not apparmor.is_enabled(switch)
    switch.write_text("N\n")
    assert not apparmor.is_enabled(switch)
    switch.write_text("Y\n")
    assert apparmor.is_enabled(switch)


def test_a_profile_must_be_loaded(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    loads: list[str] = []
    monkeypatch.setattr(apparmor, "load", lambda: loads.append("load"))
    profiles = tmp_path / "profiles"
    profiles.write_text("/usr/bin/man (enforce)\nmy own (complain)\n")
    apparmor.ensure_profile("my own", profiles)
    apparmor.ensure_profile("unconfined", profiles)
    with pytest.raises(InvalidArgument, match='the profile "my" is not loaded on this host'):
        apparmor.ensure_profile("my", profiles)
    assert not loads
    apparmor.ensure_profile("docker-default", profiles)
    assert loads == ["load"], "the engine's own profile comes back"
