"""`shoal access add` writes no private key where a build would copy it."""

import pytest

from api.errors import InvalidArgument
from cli.swarm.access.keyfile import choose_path


@pytest.mark.parametrize("sign", ["compose.yaml", "Dockerfile", ".git"])
def test_the_key_stays_out_of_a_project(tmp_path, monkeypatch, sign):
    inner = tmp_path / "shop/app"
    inner.mkdir(parents=True)
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.chdir(inner)
    assert choose_path("ci").resolve() == inner / "ci.dockercontext"
    (inner.parent / sign).touch()
    assert choose_path("ci") == tmp_path / "ci.dockercontext"
    (tmp_path / sign).touch()
    with pytest.raises(InvalidArgument, match="--output"):
        choose_path("ci")
