"""`shoal logs --until` cuts an incident out of the logs of tasks and of the proxy."""

import contextlib
import json

import pytest

from api.errors import InvalidArgument
from cli.swarm import logs

TIMES = [f"2026-01-31T14:0{minute}:00Z" for minute in range(4)]
UNTIL = f"--until={TIMES[2]}"


class Manager:
    """Has a line for each of the times, and applies `tail` as the nodes do."""

    def stream_lines(self, path, *, tail, **query):
        times = TIMES[-tail:] if tail else TIMES
        if path == "/swarm/logs/search":
            lines = [{"Time": time, "Text": time, "Stderr": False} for time in times]
            yield [json.dumps({"NodeID": "n", "Node": "a", "Task": "web.1", "TaskID": "t", "Lines": lines}).encode()]
        else:
            empty = dict.fromkeys(("Service", "Task", "Reason", "UserAgent"), "")
            request = {
                "Client": "",
                "Method": "GET",
                "Host": "",
                "Path": "/",
                "Status": 200,
                "Bytes": 0,
                "DurationMs": 1,
            }
            yield [json.dumps({"Node": "a", "Request": request | empty | {"Time": time}}).encode() for time in times]


@pytest.fixture(autouse=True)
def manager(monkeypatch):
    service = type("Service", (), {"spec": {"Name": "web"}})
    monkeypatch.setattr(logs, "connect", lambda args, changes: contextlib.nullcontext(Manager()))
    monkeypatch.setattr(logs.project, "full_name", lambda client, name: name)
    monkeypatch.setattr(logs, "services_named", lambda client, name: [service])


@pytest.mark.parametrize("kind", [[], ["--access"]], ids=["tasks", "requests"])
@pytest.mark.parametrize(("tail", "expected"), [([], TIMES[:2]), (["--tail=1"], TIMES[1:2])], ids=["all", "tail"])
def test_only_earlier_lines_are_printed(kind, tail, expected, capsys):
    logs.main(["web", UNTIL, *kind, *tail])
    printed = capsys.readouterr().out
    assert [time for time in TIMES if time[:-1] in printed] == expected


@pytest.mark.parametrize("words", [[UNTIL, "-f"], [UNTIL, f"--since={TIMES[3]}"], ["--until=noon"]])
def test_a_range_without_an_end_or_without_lines_is_refused(words):
    with pytest.raises(InvalidArgument, match="--until"):
        logs.main(["web", *words])
