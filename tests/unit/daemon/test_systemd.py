"""What the service manager hears."""

import logging
import os
import socket
from pathlib import Path

import pytest

from daemon import systemd
from daemon.systemd import ServiceManager


def test_messages_reach_the_manager_and_no_child_inherits_its_socket(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as listener:
        listener.bind(str(tmp_path / "n"))
        listener.settimeout(5)
        monkeypatch.setenv("NOTIFY_SOCKET", str(tmp_path / "n"))
        manager = ServiceManager()
        assert "NOTIFY_SOCKET" not in os.environ
        manager.notify("READY=1")
        assert listener.recv(100) == b"READY=1"


def test_a_socket_name_with_an_at_sign_is_abstract(monkeypatch: pytest.MonkeyPatch) -> None:
    name = f"shoal-test-{os.getpid()}"
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as listener:
        listener.bind(f"\0{name}")
        listener.settimeout(5)
        monkeypatch.setenv("NOTIFY_SOCKET", f"@{name}")
        ServiceManager().notify("STOPPING=1")
        assert listener.recv(100) == b"STOPPING=1"


def test_notifying_without_a_listener_is_harmless(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.delenv("NOTIFY_SOCKET", raising=False)
    ServiceManager().notify("READY=1")
    assert not caplog.records
    monkeypatch.setenv("NOTIFY_SOCKET", str(tmp_path / "gone"))
    with caplog.at_level(logging.WARNING):
        ServiceManager().notify("READY=1")
    assert "READY=1" in caplog.text


@pytest.mark.parametrize(("state", "ends"), [("stopping", True), ("running", False), ("degraded", False)])
async def test_systemd_says_whether_the_host_goes_down(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, state: str, ends: bool
) -> None:
    monkeypatch.setattr(systemd, "SYSTEMD", tmp_path)
    program = tmp_path / "systemctl"
    program.write_text(f"#!/bin/sh\ntest $1 = is-system-running && echo {state}; exit 1\n")
    program.chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:/usr/bin:/bin")
    assert await systemd.is_host_shutting_down() is ends


@pytest.mark.parametrize(
    ("jobs", "is_restarting"),
    [("71 shoald.service restart running", True), ("71 shoald.service stop running", False), ("", False)],
)
async def test_systemd_says_whether_the_daemon_restarts(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, jobs: str, is_restarting: bool
) -> None:
    monkeypatch.setattr(systemd, "SYSTEMD", tmp_path)
    program = tmp_path / "systemctl"
    program.write_text(f"#!/bin/sh\ntest $1 = list-jobs && echo {jobs}\n")
    program.chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:/usr/bin:/bin")
    assert await systemd.is_daemon_restarting() is is_restarting


async def test_without_systemd_only_the_daemon_ends(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(systemd, "SYSTEMD", tmp_path / "none")
    assert not await systemd.is_host_shutting_down()
    monkeypatch.setattr(systemd, "SYSTEMD", tmp_path)
    monkeypatch.setenv("PATH", str(tmp_path))
    assert not await systemd.is_host_shutting_down()
