"""Shared by the tests of host rules."""

from __future__ import annotations

from worker.engine.networks.kernel.nft import Context


def listed() -> str:
    context = Context()
    try:
        return context.run("list ruleset")
    finally:
        context.free()
