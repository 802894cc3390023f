"""One event, one line, whatever a client called its things."""

import json
import logging

import pytest

from base import logsetup


def test_a_name_cannot_inject_a_log_line(capsys: pytest.CaptureFixture[str]) -> None:
    root = logging.getLogger()
    before, level = root.handlers[:], root.level
    try:
        logsetup.set_up("info")
        log = logging.getLogger("worker")
        log.info("plugin installed name=%s", "A\n2026-12-18T00:00:00 INFO forged\x1b[2J\u2028x")
        try:
            raise ValueError("first\nforged")
        except ValueError:
            log.exception("failed")
    finally:
        root.handlers[:], root.level = before, level
    first, second, *rest = capsys.readouterr().err.splitlines()
    assert first.endswith(r"name=A\n2026-12-18T00:00:00 INFO forged\x1b[2J\u2028x")
    assert second.endswith("ERROR worker failed")
    assert rest[0] == "  Traceback (most recent call last):"
    assert all(line.startswith("  ") for line in rest)


def test_log_lines_are_json_on_request(capsys: pytest.CaptureFixture[str]) -> None:
    before = logging.getLogger().handlers[:], logging.getLogger().level
    try:
        logsetup.set_up("info", "json")
        logging.getLogger("room").warning("odd\nname=%s", "x")
        try:
            raise ValueError("broken")
        except ValueError:
            logging.getLogger("room").exception("failed")
    finally:
        logging.getLogger().handlers[:], level = before
        logging.getLogger().setLevel(level)
    odd, failed = map(json.loads, capsys.readouterr().err.splitlines())
    assert (odd["level"], odd["msg"]) == ("warning", "room odd\nname=x")
    assert odd["time"].endswith("+00:00")
    assert (failed["level"], failed["error"].splitlines()[-1]) == ("error", "ValueError: broken")
