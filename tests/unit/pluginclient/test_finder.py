"""Plugins that the engine runs itself, beside those on sockets: which of them a name means."""

from collections.abc import Sequence
from pathlib import Path

import pytest

from api.errors import NotFound
from worker.engine.pluginclient.finder import Finder
from worker.engine.pluginclient.protocol import LOG, VOLUME, Address, Kind, Plugin


class Two:
    """`acme/vols:latest` is enabled, `acme/off:latest` is not."""

    def __init__(self) -> None:
        self.waited: list[str] = []

    def names_of_kind(self, kind: Kind) -> Sequence[str]:
        return ["acme/vols:latest"] if kind is VOLUME else []

    def driver_name(self, text: str) -> str:
        return "acme/vols:latest" if text in ("acme/vols", "acme/vols:latest") else text

    def find(self, text: str, kind: Kind) -> Plugin | None:
        if text.startswith("acme/off"):
            raise NotFound(f"plugin {text} is disabled")
        if self.driver_name(text) != "acme/vols:latest":
            return None
        return Plugin("acme/vols:latest", Address(socket=Path("/none")), directory=Path("/home"), handshake=False)

    async def ready(self, text: str) -> None:
        self.waited.append(text)


async def test_managed_plugins_come_first_and_need_no_handshake(tmp_path: Path) -> None:
    (tmp_path / "little.sock").touch()
    managed = Two()
    finder = Finder([tmp_path], [], managed)
    assert finder.names() == ["acme/vols:latest", "little"]
    assert finder.driver_name("acme/vols") == "acme/vols:latest"
    assert finder.driver_name("little") == "little"
    found = await finder.get_driver("acme/vols")
    assert (found.name, found.directory, await found.activate()) == ("acme/vols:latest", Path("/home"), True)
    assert managed.waited == ["acme/vols"]
    assert list(finder.managed_names(LOG)) == []
    assert finder.find("little").directory is None
    for name, text in (("acme/off", "is disabled"), ("other", 'plugin "other" not found')):
        with pytest.raises(NotFound, match=text):
            finder.find(name)


def test_lookup_without_any_plugin(tmp_path: Path) -> None:
    finder = Finder([tmp_path], [])
    assert (finder.names(), list(finder.managed_names()), finder.driver_name("x")) == ([], [], "x")
