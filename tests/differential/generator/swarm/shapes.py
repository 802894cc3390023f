"""Regular expressions for a task as a difference prints it, by the task's state."""

from __future__ import annotations

GIVEN_UP = r"{'Err': (?!None)[^{}]*(?:{}[^{}]*)?'State': '(?:failed|rejected)'[^{}]*(?:{}[^{}]*)?'wanted': 'shutdown'}"
RUN = r"{[^{}]*'JobIteration': {[^{}]*}[^{}]*(?:{}[^{}]*)?}"
ENDED = r"{'Err': None[^{}]*'State': 'complete'[^{}]*(?:{}[^{}]*)?}"
REPLACED = r"{'Err': None[^{}]*'State': 'shutdown'[^{}]*{}[^{}]*'wanted': 'shutdown'}"
RUNS = r"{'Err': None[^{}]*{}[^{}]*'wanted': 'running'}"
STOPPED = r"{[^{}]*'State': 'shutdown'[^{}]*(?:{}[^{}]*)?}"
OVER = r"{[^{}]*(?:{}[^{}]*)?'wanted': 'shutdown'}"
PENDING = r"{[^{}]*'State': 'pending'[^{}]*(?:{}[^{}]*)?}"
