"""Serves `/swarm/stacks/{name}/values` on any manager: checks requests, reads here, and writes at the leader."""

import asyncio

from msgspec.structs import replace

from api.errors import NotFound
from api.rules.stacks.directories import describe_archive
from api.rules.stacks.values import check_layout, check_path, check_value
from api.types.labels import STACK_LABEL
from api.types.swarm import DIRECTORY
from api.types.values import DirectoryView, StackValues, ValuesBody, ValuesView
from manager import operations as ops
from manager.controlapi.control import Leader
from manager.stacks import history
from manager.stacks.values import uses
from manager.store.store import Store
from manager.store.view import View


class ValuesApi:
    """Satisfies `api.server.routers.values.ValuesBackend`."""

    def __init__(self, store: Store, leader: Leader) -> None:
        self._store = store
        self._leader = leader

    async def write(self, stack: str, body: ValuesBody) -> None:
        for value in body.values:
            check_value(value)
        for path in body.env_files:
            check_path(path)
        if body.layout is not None:
            check_layout(body.layout)
        await self._leader.execute(
            ops.WriteValues(
                stack=stack,
                token=body.token,
                values=body.values,
                env_files=body.env_files,
                layout=body.layout,
                uses=body.uses,
                move=body.move,
                removed_files=body.removed_files,
            )
        )

    async def clear(self, stack: str, token: str) -> None:
        await self._leader.execute(ops.ClearValues(stack=stack, token=token))

    async def list_names(self, stack: str) -> ValuesView:
        _, record = await self._read_record(stack)
        values = [value if value.data is None else replace(value, data=b"") for value in record.values]
        return ValuesView(layout=record.layout, env_files=record.env_files, values=values)

    async def read(self, stack: str, revision: int) -> ValuesView:
        """`revision`: the one whose uses are returned; 0 for the present services."""
        view, record = await self._read_record(stack)
        revisions = history.revisions_of_stack(view, stack)
        requested = next((stored for stored in revisions if stored.number == revision), None)
        found = uses.of_present(record, revisions, history.present_specs(view, stack))
        if requested is not None:
            found = uses.of_target(record, requested, found)
        elif revision:
            raise NotFound(f"{stack} has no revision {revision}")
        directories = {} if revision else await _describe_directories(view, stack)
        return ValuesView(
            layout=record.layout, env_files=record.env_files, values=record.values, uses=found, directories=directories
        )

    async def _read_record(self, stack: str) -> tuple[View, StackValues]:
        await self._leader.read_barrier()
        view = self._store.view()
        record = view.get(StackValues, stack)
        if record is None:
            raise NotFound(f"the stack {stack} stores no values: run shoal env import first")
        return view, record


async def _describe_directories(view: View, stack: str) -> dict[str, DirectoryView]:
    """No client can read a secret back, and another client's record of one may be missing or false."""
    names = {
        secret.secret_name
        for spec in history.present_specs(view, stack)
        for secret in spec.task_template.container_spec.secrets
        if secret.file is not None and secret.file.mode == DIRECTORY
    }
    specs = [stored.spec for stored in view.list_dependencies("secret") if stored.spec.name in names]
    directories = {}
    for spec in specs:
        # With a digest, a certificate could test guesses of another stack's secret.
        if spec.labels.get(STACK_LABEL) == stack and (directory := describe_archive(spec.data)) is not None:
            directories[spec.name] = directory
        await asyncio.sleep(0)  # each may have megabytes
    return directories
