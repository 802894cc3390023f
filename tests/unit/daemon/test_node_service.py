"""Asking many nodes at once."""

import asyncio
from types import SimpleNamespace

import pytest

from api.errors import Unavailable
from daemon.features.nodeservice import ask_all


@pytest.mark.virtual_time
async def test_a_failing_and_a_silent_node_are_named_and_the_others_respond():
    async def ask(node):
        if node.shown_name == "silent":
            await asyncio.Event().wait()
        if node.shown_name == "down":
            raise Unavailable("it is down")
        await asyncio.sleep(4 if node.shown_name == "a" else 1)
        return node.shown_name.upper()

    responses = await ask_all([SimpleNamespace(shown_name=name) for name in ("silent", "b", "down", "a")], ask, 5)
    assert [result for _, result in responses.results] == ["A", "B"]
    assert [(missing.node, missing.reason) for missing in responses.missing_nodes()] == [
        ("down", "it is down"),
        ("silent", "it did not respond within 5 s"),
    ]
