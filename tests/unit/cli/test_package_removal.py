"""What `apt remove` leaves in the exec-root. tests/integration/daemon/test_install.py checks links and rules."""

from cli.host import cleanup
from daemon.config.settings import Config


def test_a_reinstallation_finds_running_plugins_and_unsaved_records(tmp_path, monkeypatch):
    needed = ["p/m/id", "plugins/id", "late/engine"]
    for name in [*needed, "netns/ingress"]:
        (tmp_path / name).mkdir(parents=True)
    monkeypatch.setattr(cleanup, "load_settings", lambda: Config(exec_root=tmp_path))
    monkeypatch.setattr(cleanup, "_clear_host", lambda _: None)  # it would change this machine's firewall
    assert cleanup.main() == 0
    assert [name for name in needed if not (tmp_path / name).exists()] == []
    assert not (tmp_path / "netns").exists()
