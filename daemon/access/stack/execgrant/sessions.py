"""What a use of the grant needs, and its end when an administrator removes one of those grants."""

import asyncio
from collections.abc import Sequence
from contextlib import suppress

from aiohttp import web

from api.errors import ShoalError
from api.rules.access.grants import Need
from api.types.objects import Service, Task
from base.supervise import run_alongside
from daemon.access.stack.call import Call
from manager.access.stack import commands
from manager.access.stack.ownership import Ownership
from manager.access.stack.volumes import needs_of_mounts


async def find_needs(call: Call, service: Service, tasks: Sequence[Task]) -> list[Need]:
    """For acting inside these tasks of the service. Asks the nodes about its volumes."""
    specs = commands.list_specs(call.owner, service, tasks)
    needs = commands.needs_of_commands(call.owner, specs)
    if mounts := commands.list_volume_mounts(specs):
        needs += needs_of_mounts(call.owner, mounts, await call.volumes())
    return needs


async def serve_while_granted(call: Call, needs: Sequence[Need]) -> web.StreamResponse:
    """For a stream, which may stay open for days. The managers' port ends it if the whole certificate is revoked."""
    transport = call.request.transport
    if transport is None:
        raise ConnectionResetError("the client is gone")
    async with run_alongside(_abort_without_grants(call, needs, transport)):
        return await call.work()


async def _abort_without_grants(call: Call, needs: Sequence[Need], transport: asyncio.Transport) -> None:
    store, client = call.manager.store, call.owner.scope.client
    # Any other end of the watch closes the stream too, because a later removal would go unnoticed.
    with suppress(ShoalError):
        async with store.watch(["api_clients"]) as watch:
            while Ownership.of_client(store.view(), client).scope.allows(needs):
                await watch.next()
    transport.abort()
