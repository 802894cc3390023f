"""Whose forwarding it is. What follows from that is in tests/integration/networks/test_forwarding.py."""

from pathlib import Path

import pytest

from api.errors import Internal
from worker.engine.networks.kernel import forwarding
from worker.engine.networks.kernel.forwarding import Forwarding


@pytest.fixture
def switch(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """In place of the kernel's: off."""
    file = tmp_path / "sys/ipv4/ip_forward"
    file.parent.mkdir(parents=True)
    file.write_text("0\n")
    monkeypatch.setattr(forwarding, "NET", tmp_path / "sys")
    monkeypatch.setattr(forwarding, "write_sysctl", lambda _path, value: file.write_text(value))
    return file


def test_forwarding_that_shoal_enabled_is_remembered_until_the_next_boot(
    tmp_path: Path, switch: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert Forwarding(tmp_path).families_enabled_by_us([]) == set()
    assert Forwarding(tmp_path).families_enabled_by_us(["ip"]) == {"ip"}
    Forwarding(tmp_path).turn_on(["ip"])
    assert switch.read_text() == "1"
    assert Forwarding(tmp_path).families_enabled_by_us([]) == {"ip"}
    monkeypatch.setattr(forwarding, "BOOT_ID", switch)  # another boot
    assert Forwarding(tmp_path).families_enabled_by_us(["ip"]) == set()


def test_forwarding_that_could_not_be_enabled_is_not_recorded(
    tmp_path: Path, switch: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def refuse(_path: str, _value: str) -> None:
        raise OSError("Read-only file system")

    monkeypatch.setattr(forwarding, "write_sysctl", refuse)
    with pytest.raises(Internal, match="Read-only"):
        Forwarding(tmp_path).turn_on(["ip"])
    switch.write_text("1")  # by the user
    assert Forwarding(tmp_path).families_enabled_by_us(["ip"]) == set()
