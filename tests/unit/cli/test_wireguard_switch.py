"""Time limits and interruptions of `shoal wireguard on` and `off`."""

from types import SimpleNamespace

import pytest

from api.errors import Conflict
from api.types.overview import Problem
from api.types.wireguard import WireGuardChange, WireGuardNode, WireGuardStatus
from cli.swarm import wireguard
from cli.swarm.common import polling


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
    monkeypatch.setattr(polling, "time", SimpleNamespace(monotonic=lambda: swarm.now_s, sleep=swarm.sleep))
    wireguard.apply_change(swarm, WireGuardChange(enabled=True))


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


class TwoNodes:
    """A client whose swarm changes at once. With `is_blocked`, its overlays work only with WireGuard."""

    def __init__(self, monkeypatch, state, *, is_blocked=True, interrupt_s=float("inf")):
        self.state, self.is_blocked, self.interrupt_s = state, is_blocked, interrupt_s
        self.now_s, self.changes = 0.0, []
        monkeypatch.setattr(polling, "time", SimpleNamespace(monotonic=lambda: self.now_s, sleep=self.sleep))

    def sleep(self, seconds):
        self.now_s += seconds
        if self.now_s > self.interrupt_s:
            raise KeyboardInterrupt

    def request(self, method, path, change):
        self.changes.append(change)
        self.state = "on" if change.enabled else "off"

    def get(self, path, kind):
        if path == "/nodes":
            return [SimpleNamespace(id=name, status=SimpleNamespace(state="ready")) for name in ("m1", "w1")]
        if path == "/swarm/troubles":
            problem = Problem(about="overlay", key="overlay/w1", what="Node w1 is unreachable", hint="open 4789")
            return [problem] if self.is_blocked and self.state != "on" else []
        if self.state == "off":
            return WireGuardStatus()
        node = WireGuardNode(node_id="", node="", address="", endpoint="", behind_nat=False, state="ready", error="")
        return WireGuardStatus(state=self.state, subnet="10.200.0.0/24", port=51821, nodes=[node, node])


RESTORATION = WireGuardChange(enabled=True, subnet="10.200.0.0/24", port=51821)


def test_an_interruption_turns_wireguard_on_again(monkeypatch, capsys):
    swarm = TwoNodes(monkeypatch, "on", interrupt_s=3)
    with pytest.raises(KeyboardInterrupt):
        wireguard._turn_off_if_overlays_work(swarm)
    assert swarm.changes == [WireGuardChange(enabled=False), RESTORATION]
    assert "turning on again" in capsys.readouterr().err


def test_a_repeated_command_undoes_a_change_that_has_broken_the_overlays(monkeypatch):
    swarm = TwoNodes(monkeypatch, "turning off")
    with pytest.raises(Conflict, match="WireGuard is on again"):
        wireguard._turn_off_if_overlays_work(swarm)
    assert swarm.changes[-1] == RESTORATION


def test_the_overlays_are_checked_if_it_is_already_off(monkeypatch):
    wireguard._turn_off_if_overlays_work(TwoNodes(monkeypatch, "off", is_blocked=False))
    with pytest.raises(Conflict, match=r"(?s)overlay networks do not work.*open 4789"):
        wireguard._turn_off_if_overlays_work(TwoNodes(monkeypatch, "off"))
