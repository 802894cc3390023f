"""What the daemon does on signals. SIGHUP: it reads its configuration again, says so in an event, and survives a file
that is wrong."""

import json
import os
import signal
import socket
import time
from pathlib import Path
from typing import Any

import pytest

from tests.integration.shoald import Api, running
from tests.support.waiting import until


def events(api: Api, **filters: list[str]) -> list[dict[str, Any]]:
    answer = api("GET", "/events", since="1", until=f"{time.time():.6f}", filters=filters)
    return [json.loads(line) for line in answer.body.splitlines()]


@pytest.mark.promise(
    "misc.events.b6",
    "misc.events.b17",
    "misc.events.query.filters.daemon",
    "misc.events.response.events.daemon.reload",
    "1.32/misc.info.response.GenericResources",
)
def test_a_reload_applies_changed_settings(tmp_path: Path) -> None:
    file = tmp_path / "daemon.json"
    file.write_text(json.dumps({"labels": ["rack=1"], "mtu": 1400}))
    with running("--config-file", str(file)) as api:
        assert api.ok("GET", "/info")["Labels"] == ["rack=1"]
        changed = {"labels": ["rack=2"], "debug": True, "insecure-registries": ["r:5000"], "mtu": 1300}
        file.write_text(json.dumps(changed | {"node-generic-resources": ["gpu=A"]}))
        with api.hijack("GET", "/events", filters={"type": ["daemon"]}) as live:
            os.kill(api.pid, signal.SIGHUP)
            live.until(b'"Action":"reload"')
        info = api.ok("GET", "/info")
        assert (info["Labels"], info["Debug"]) == (["rack=2"], True)
        offered = api.at("1.32").ok("GET", "/info")["GenericResources"]
        assert offered == [{"NamedResourceSpec": {"Kind": "gpu", "Value": "A"}}]
        assert info["RegistryConfig"]["IndexConfigs"]["r:5000"]["Secure"] is False
        [told] = events(api, event=["reload"])
        assert (told["Type"], told["Actor"]["ID"]) == ("daemon", info["ID"])
        said = told["Actor"]["Attributes"]
        assert (said["name"], said["debug"], said["labels"]) == (info["Name"], "true", '["rack=2"]')
        assert said["insecure-registries"] == '["r:5000"]'
        for daemon in (info["ID"], info["Name"]):
            assert [event["Action"] for event in events(api, daemon=[daemon])] == ["reload"]
        assert events(api, daemon=["somebody-else"]) == []

        log = api.path.with_name("log")
        assert "settings=mtu" in log.read_text()
        file.write_text('{"labels": ["no-value"]}')
        os.kill(api.pid, signal.SIGHUP)
        until(
            lambda: "failed to reload the configuration" in log.read_text(),
            what="the daemon to refuse it",
        )
        assert api.ok("GET", "/info")["Labels"] == ["rack=2"]
        assert len(events(api, event=["reload"])) == 1


def test_sigusr1_dumps_the_stacks_to_a_private_file(tmp_path: Path) -> None:
    """SIGUSR1, as with dockerd: for the day that something seems to hang."""
    with running() as api:
        os.kill(api.pid, signal.SIGUSR1)
        log = api.path.with_name("log")
        until(lambda: "stack dump path=" in log.read_text(), what="the daemon to say where")
        path = Path(log.read_text().partition("stack dump path=")[2].split()[0])
        assert path.stat().st_mode & 0o777 == 0o600
        told = path.read_text()
        assert "_run_daemon (process.py:" in told
        assert "thread MainThread" in told


def test_stacks_are_written_while_the_event_loop_is_blocked(tmp_path: Path) -> None:
    """Reloading reads the configuration on the event loop, and a FIFO without a writer blocks that."""
    settings = tmp_path / "daemon.json"
    settings.write_text("{}")
    with running("--config-file", str(settings)) as api:
        settings.unlink()
        os.mkfifo(settings)
        os.kill(api.pid, signal.SIGHUP)
        dump = api.path.with_name("run") / "thread-stacks.txt"

        def dumped() -> bool:
            os.kill(api.pid, signal.SIGUSR1)
            return dump.exists() and " in reload" in dump.read_text()

        until(dumped, what="the blocked call to be in the dump")
        assert dump.stat().st_mode & 0o777 == 0o600


def test_the_watchdog_is_fed_until_the_event_loop_is_blocked(tmp_path: Path) -> None:
    settings = tmp_path / "daemon.json"
    settings.write_text("{}")
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.bind(str(tmp_path / "n"))
        systemd.settimeout(20)
        environment = f"export NOTIFY_SOCKET={tmp_path / 'n'} WATCHDOG_USEC=3000000\n"
        with running("--config-file", str(settings), before=environment) as api:
            assert [systemd.recv(100) for _ in range(4)].count(b"WATCHDOG=1") >= 3
            settings.unlink()
            os.mkfifo(settings)
            os.kill(api.pid, signal.SIGHUP)
            dump = api.path.with_name("run") / "thread-stacks.txt"
            until(lambda: " in reload" in dump.read_text(), what="a dump before the limit")
