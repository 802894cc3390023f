"""The client's ssh agent as a socket on this host. Each connection becomes a call to the client."""

import asyncio
import contextlib
from collections.abc import AsyncIterator
from pathlib import Path

from api.errors import NotFound, ShoalError
from base.supervise import TaskOwner
from worker.engine.buildkit.grpcclient import Call
from worker.engine.buildkit.messages import BytesMessage, Empty
from worker.engine.buildkit.relay import relay
from worker.engine.buildkit.session import Session
from worker.engine.buildkit.session_messages import AgentRequest

CHECK = "/moby.sshforward.v1.SSH/CheckAgent"
FORWARD = "/moby.sshforward.v1.SSH/ForwardAgent"


class CallStream:
    """A call that carries bytes, with the interface of a connection (`relay.Stream`)."""

    def __init__(self, call: Call[BytesMessage, BytesMessage]) -> None:
        self._call = call

    async def read(self) -> bytes:
        while messages := await self._call.receive():
            if data := b"".join(message.data for message in messages):
                return data
        return b""

    async def write(self, data: bytes) -> None:
        await self._call.send(BytesMessage(data=data))

    async def close(self) -> None:
        return


@contextlib.asynccontextmanager
async def serve_agent(session: Session, agent_id: str, work: Path) -> AsyncIterator[Path]:
    """Provide the socket in `work` for the time of a `with` block. Raises NotFound if the client has no such agent."""
    name = agent_id or "default"
    try:
        await session.ask(CHECK, AgentRequest(id=name), Empty)
    except ShoalError as error:
        raise NotFound(f"no ssh agent {name}: {error.message}") from None
    connections = TaskOwner("ssh-agent")

    async def forward(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.suppress(ShoalError):
            async with session.call(FORWARD, BytesMessage, {"buildkit.ssh.id": [name]}) as call:
                await relay(CallStream(call), reader, writer)

    def accept(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        connections.spawn(forward(reader, writer), name="connection")

    path = work / "agent"
    listener = await asyncio.start_unix_server(accept, path)
    try:
        yield path
    finally:
        listener.close()
        await connections.close()
