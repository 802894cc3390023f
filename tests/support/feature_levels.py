"""Shared by the tests of feature levels."""

from collections.abc import AsyncGenerator

import msgspec

from api.types.logs import LogsMessage, LogsWanted
from api.types.objects import Node
from manager import operations as ops


def at(level: int, node: Node) -> Node:
    return msgspec.structs.replace(node, description=msgspec.structs.replace(node.description, level=level))


class Leader:
    def __init__(self) -> None:
        self.asked: list[ops.Operation] = []

    async def execute(self, operation: ops.Operation) -> str:
        self.asked.append(operation)
        return "id"

    async def read_barrier(self) -> None: ...

    def read(self, wanted: LogsWanted) -> AsyncGenerator[LogsMessage]:
        raise AssertionError("not in this test")
