"""The time limit of `shoal wireguard on`."""

from types import SimpleNamespace

import pytest

from api.errors import Conflict
from api.types.wireguard import WireGuardChange, WireGuardStatus
from cli.swarm import wireguard


class SlowSwarm:
    """A client whose swarm takes `phase_s` for each phase of turning on, and the time that the command sees."""

    def __init__(self, phase_s):
        self.phase_s, self.now_s, self.enabled = phase_s, 0.0, False

    def sleep(self, seconds):
        self.now_s += seconds

    def request(self, method, path, change):
        self.enabled = change.enabled

    def get(self, path, kind):
        if path == "/nodes":
            return []
        if not self.enabled:
            return WireGuardStatus()
        done = int(self.now_s // self.phase_s)
        phase = ("prepared", "used", "enforced")[min(done, 2)]
        return WireGuardStatus(state="on" if done > 2 else "turning on", phase=phase)


def turn_on(swarm, monkeypatch):
    monkeypatch.setattr(wireguard, "time", SimpleNamespace(monotonic=lambda: swarm.now_s, sleep=swarm.sleep))
    wireguard.switch(swarm, WireGuardChange(enabled=True))


def test_a_change_that_advances_is_not_undone(monkeypatch):
    swarm = SlowSwarm(phase_s=100)
    turn_on(swarm, monkeypatch)
    assert swarm.enabled


def test_a_phase_that_does_not_end_undoes_the_change(monkeypatch):
    swarm = SlowSwarm(phase_s=1000)
    with pytest.raises(Conflict, match="WireGuard stays off"):
        turn_on(swarm, monkeypatch)
    assert not swarm.enabled
    assert swarm.now_s < 121
