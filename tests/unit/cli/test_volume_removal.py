"""`shoal volume rm` right after the removal of the volume's service."""

from contextlib import nullcontext
from types import SimpleNamespace

import pytest

from api.errors import Conflict
from cli.swarm.stacks import remove

ROW = SimpleNamespace(
    name="data", node="m1", node_id="node", driver="local", size=0, slots=[], named_by=[], backup=None
)
ARGUMENTS = SimpleNamespace(names=["data"], node="", yes=True, dry_run=False)


def client_with(conflicts):
    """It refuses so many removals."""
    requests = []

    def request(*arguments):
        requests.append(arguments)
        if len(requests) <= conflicts:
            raise Conflict("remove data: volume is in use")

    listing = SimpleNamespace(volumes=[ROW], warnings=[])
    return SimpleNamespace(get=lambda *_, **__: listing, timeout=lambda _: nullcontext(), request=request), requests


def test_it_waits_for_a_container_that_is_still_stopping(capsys):
    client, requests = client_with(1)
    remove.remove_volumes(client, ARGUMENTS)
    assert "removed volume data on m1" in capsys.readouterr().out
    assert len(requests) == 2


def test_it_fails_if_the_container_stays(monkeypatch):
    monkeypatch.setattr(remove, "STOP_S", 0)
    with pytest.raises(Conflict, match="volume is in use"):
        remove.remove_volumes(client_with(100)[0], ARGUMENTS)
