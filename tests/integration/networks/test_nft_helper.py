"""The process that calls libnftables."""

import os
import signal

import pytest

from api.errors import Internal
from worker.engine.networks.kernel import nft

pytestmark = pytest.mark.root


def test_a_helper_that_hangs_is_replaced(monkeypatch):
    """`describe` reads and changes no rules."""
    context = nft.Context()
    monkeypatch.setattr(nft, "RESPONSE_S", 5)
    impatient = nft.Context()
    os.kill(pid := nft._helper._running[0].pid, signal.SIGSTOP)
    os.waitid(os.P_PID, pid, os.WSTOPPED | os.WNOWAIT)  # until all its threads have stopped
    with pytest.raises(Internal, match="did not respond"):
        impatient.run("describe tcp dport")
    assert not context.connected
    again = nft.Context()
    assert "inet_service" in again.run("describe tcp dport")
    for nft_context in (context, impatient, again):
        nft_context.free()
