"""Logging set-up: a line for each event, key=value, with the context (request, task, node) of the asyncio task."""

import json
import logging
import sys
from contextvars import ContextVar
from datetime import UTC, datetime
from typing import Any

from base.text import to_one_line

_CHATTY = frozenset({"aiohttp", "asyncio", "grpc"})
"""Libraries whose details are left out of the log."""

_context: ContextVar[str] = ContextVar("log_context", default="")


class Secret(str):
    """A token or key: prints as a mask, so it never lands in a log or a traceback by accident."""

    __slots__ = ()

    def __repr__(self) -> str:
        return "Secret(***)"


def add_context(**fields: str) -> None:
    """Put fields on every later log line of this asyncio task."""
    extra = " ".join(f"{key}={value}" for key, value in fields.items())
    _context.set(f"{_context.get()} {extra}".strip())


class _ContextFilter(logging.Filter):
    def filter(self, record: logging.LogRecord) -> bool:
        if record.levelno < logging.WARNING and record.name.partition(".")[0] in _CHATTY:
            return False
        context = _context.get()
        record.context = f" {context}" if context else ""
        return True


class _OneLine(logging.Formatter):
    """Messages contain names from clients, so line breaks are escaped. Only a traceback has more lines, and they are
    indented."""

    def formatMessage(self, record: logging.LogRecord) -> str:  # noqa: N802 - the base class's name
        return to_one_line(super().formatMessage(record))

    def formatException(self, ei: Any) -> str:  # noqa: N802
        return "\n".join(f"  {line}" for line in super().formatException(ei).splitlines())


class _Json(logging.Formatter):
    """Objects with the members that dockerd's log has."""

    def format(self, record: logging.LogRecord) -> str:
        fields = {
            "level": record.levelname.lower().replace("critical", "fatal"),
            "msg": f"{record.name} {record.getMessage()}{getattr(record, 'context', '')}",
            "time": datetime.fromtimestamp(record.created, UTC).isoformat(),
        }
        if record.exc_info:
            fields["error"] = self.formatException(record.exc_info)
        return json.dumps(fields)


def set_up(level: str, form: str = "text") -> None:
    """Log to stderr at `level` (debug, info, warn, error, fatal: dockerd's names), as `text` or `json`."""
    handler = logging.StreamHandler(sys.stderr)
    handler.addFilter(_ContextFilter())
    text = "%(asctime)s.%(msecs)03d %(levelname)s %(name)s %(message)s%(context)s"
    handler.setFormatter(_Json() if form == "json" else _OneLine(text, "%Y-%m-%dT%H:%M:%S"))
    logging.getLogger().handlers[:] = [handler]
    set_level(level)


def set_level(level: str) -> None:
    """Change the level from now on."""
    names = {"warn": "WARNING", "fatal": "CRITICAL"}
    logging.getLogger().setLevel(names.get(level, level.upper()))
