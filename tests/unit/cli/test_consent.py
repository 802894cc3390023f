"""The questions of the commands that act on this host. tests/simulation/system/questions.py has those for a swarm."""

import contextlib
import io
from types import SimpleNamespace

import pytest

from api.errors import Cancelled, InvalidArgument
from api.server.routers.recovery import Losses, UnknownContainer
from cli.host import cleanup, install, recover
from daemon.config.settings import Config


class Acted(Exception):
    """In place of a command's first change."""


def act(*_):
    raise Acted


@pytest.fixture(autouse=True)
def _host(monkeypatch):
    losses = Losses(rebuilt=[], unknown=[UnknownContainer(id="4f2a", path="/c/4f2a", running=True, bytes=7)])
    daemon = SimpleNamespace(get=lambda *_: losses, post=act)
    monkeypatch.setattr(recover, "Client", lambda *_, **__: contextlib.nullcontext(daemon))
    monkeypatch.setattr(install, "_need_systemd", lambda: None)
    monkeypatch.setattr(install, "_is_known", act)
    monkeypatch.setattr(cleanup, "load_settings", Config)
    monkeypatch.setattr(cleanup, "end_containers", lambda config, dry_run=False: dry_run or act())


def answer(monkeypatch, text):
    terminal = io.StringIO(text)
    terminal.isatty = lambda: True
    monkeypatch.setattr("sys.stdin", terminal)


@pytest.mark.parametrize(
    ("command", "words"),
    [(install.uninstall, ["--purge"]), (recover.main, ["--remove-all"]), (recover.main, ["--remove", "4f"])],
)
def test_data_is_deleted_only_after_confirmation(command, words, monkeypatch, capsys):
    with pytest.raises(InvalidArgument, match="without a terminal, pass --yes"):
        command(words)
    assert command([*words, "--dry-run"]) == "dry run: nothing was changed"
    assert "delete" in capsys.readouterr().out
    answer(monkeypatch, "n\ny\n")
    with pytest.raises(Cancelled):
        command(words)
    for consent in ([], ["--yes"]):
        with pytest.raises(Acted):
            command([*words, *consent])


def test_an_uninstallation_that_keeps_the_data_asks_nothing_but_has_a_dry_run(monkeypatch):
    answer(monkeypatch, "n\n")
    assert install.uninstall(["--dry-run"]) == "dry run: nothing was changed"
    with pytest.raises(Acted):
        install.uninstall([])
