"""Which daemon `shoal open` shows on a computer that has one."""

import hashlib
import json

import pytest

from cli.host import open as open_command


@pytest.mark.parametrize(("context", "warns"), [("prod", True), ("local", False), ("default", False), ("gone", False)])
def test_it_says_when_it_ignores_the_current_context(tmp_path, monkeypatch, capsys, context, warns):
    (tmp_path / "socket").touch()
    own = f"unix://{tmp_path}/socket"
    for name, host in (("prod", "ssh://m1.test"), ("local", own)):
        directory = tmp_path / "contexts/meta" / hashlib.sha256(name.encode()).hexdigest()
        directory.mkdir(parents=True)
        (directory / "meta.json").write_text(json.dumps({"Endpoints": {"docker": {"Host": host}}}))
    (tmp_path / "config.json").write_text(json.dumps({"currentContext": context}))
    monkeypatch.setattr(open_command, "DEFAULT_HOST", own)
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path))
    for name in ("DOCKER_HOST", "DOCKER_CONTEXT"):
        monkeypatch.delenv(name, raising=False)
    assert open_command._own_daemon() == own
    assert ("pass --context" in capsys.readouterr().err) == warns
