"""Shared by the tests of streams."""

import time
from typing import Any

from tests.integration.shoald import Api


def till(seconds: float = 20.0) -> Any:
    """Yields until the time is over, then fails the test."""
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline:
        yield
        time.sleep(0.03)
    raise AssertionError("it did not come to be in time")


def ready(api: Api, name: str, text: bytes = b"ready") -> None:
    for _ in till():
        if text in api("GET", f"/containers/{name}/logs", stdout=1, stderr=1).body:
            return
