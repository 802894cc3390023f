"""Loads the loop on demand. Workers and single hosts do without it."""

import asyncio
from collections.abc import Callable, Coroutine
from typing import TYPE_CHECKING, Any

from api.types.takeover import Takeover
from base import footprint

if TYPE_CHECKING:
    from daemon.swarm.node import SwarmMember

RunProgram = Callable[[Takeover], Coroutine[Any, Any, str]]
"""Returns the program's error, or "" if it has succeeded. A cancellation kills it."""


async def run(run_program: RunProgram, member: SwarmMember) -> None:
    """With its first argument, a `daemon.swarm.node.MemberService`."""
    await member.wait_until_manager()
    await asyncio.to_thread(footprint.import_module, "daemon.takeover.loop")
    from daemon.takeover.loop import TakeoverLoop

    await TakeoverLoop(member, run_program).run()
