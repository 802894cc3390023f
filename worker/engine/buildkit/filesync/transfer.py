"""DiffCopy, the protocol for directories, for the receiver and for the sender.

Reading and writing are separate tasks, because each side may have to wait for the other.
"""

import asyncio
import errno
import os
from collections.abc import Callable, Sequence
from typing import Protocol

from api.errors import Internal, InvalidArgument, Upstream
from base.offload import Pool
from base.supervise import to_its_end
from worker.engine.buildkit.filesync.receive import Receiver
from worker.engine.buildkit.filesync.send import Sender
from worker.engine.buildkit.session_messages import DATA, ERR, FIN, REQ, Packet


class Packets(Protocol):
    """A call to the client, under way."""

    async def receive(self) -> Sequence[Packet]:
        """Received packets, at least one; an empty list after the end. Raises error kinds."""
        ...

    async def send(self, *packets: Packet) -> None: ...


async def receive_directory(
    stream: Packets, receiver: Receiver, disk: Pool, on_progress: Callable[[int], None]
) -> None:
    """Receive a directory and request the needed files. `on_progress` is called with the number of received bytes.

    Raises: InvalidArgument, Upstream, Internal (the disk).
    """
    wanted: asyncio.Queue[Sequence[int]] = asyncio.Queue()

    async def ask() -> None:
        while True:
            await stream.send(*(Packet(type=REQ, id=file_id) for file_id in await wanted.get()))

    try:
        async with asyncio.TaskGroup() as group:
            asking = group.create_task(ask(), name="diffcopy-ask")
            while not receiver.complete:
                packets = await stream.receive()
                if not packets:
                    raise Upstream("the client stopped sending its files")
                # Packets that arrive meanwhile are processed together: a thread for each small file would take most of
                # the time.
                wanted.put_nowait(await to_its_end(disk.run(_process_packets, receiver, packets)))
                on_progress(receiver.received)
            asking.cancel()
        await stream.send(Packet(type=FIN))
        while await stream.receive():
            pass  # he answers in kind, and ends
    except BaseExceptionGroup as errors:
        raise errors.exceptions[0] from None


def _process_packets(receiver: Receiver, packets: Sequence[Packet]) -> list[int]:
    try:
        return receiver.process_packets(packets)
    except (ValueError, OverflowError) as error:
        raise InvalidArgument(f"the client sent a file that can't be: {error}") from None
    except OSError as error:
        if error.errno in (errno.ENAMETOOLONG, errno.EINVAL, errno.ELOOP):
            raise InvalidArgument(f"the client sent a file that can't be: {error}") from None
        raise Internal(f"the client's files can't be written: {error}") from error


async def send_directory(stream: Packets, sender: Sender, disk: Pool) -> None:
    """Send all entries, then the data of the files that the client requests.

    Raises: Upstream, Internal (the disk).
    """
    requested: asyncio.Queue[int] = asyncio.Queue()

    async def report() -> None:
        while entries := await to_its_end(disk.run(sender.entries)):
            await stream.send(*(Packet(stat=entry) for entry in entries))
        await stream.send(Packet())

    async def respond() -> None:
        while True:
            file_id = await requested.get()
            with sender.open(file_id) as file:
                while data := await to_its_end(disk.run(file.read, sender.CHUNK)):
                    await stream.send(Packet(type=DATA, id=file_id, data=data))
            await stream.send(Packet(type=DATA, id=file_id))

    async def listen() -> None:
        while packets := await stream.receive():
            for packet in packets:
                if packet.type == REQ:
                    requested.put_nowait(packet.id)
                elif packet.type == ERR:
                    raise Upstream(f"the client can't take the files: {os.fsdecode(packet.data)}")
                elif packet.type == FIN:
                    return
        raise Upstream("the client stopped taking the files")

    try:
        async with asyncio.TaskGroup() as group:
            reporting = group.create_task(report(), name="diffcopy-tell")
            answering = group.create_task(respond(), name="diffcopy-answer")
            await listen()
            reporting.cancel()
            answering.cancel()
        await stream.send(Packet(type=FIN))
    except BaseExceptionGroup as errors:
        raise errors.exceptions[0] from None
    except OSError as error:
        raise Internal(f"the files can't be read: {error}") from error
