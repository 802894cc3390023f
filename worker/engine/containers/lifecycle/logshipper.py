"""Sends the log lines of containers to remote receivers (syslog, gelf, fluentd, journald).

A container never waits for a receiver. The container's monitor writes the log file; a task for each container sends
lines from the file and keeps the last sent position on disk. So lines written while the daemon or the receiver was down
are sent later, each at least once, while the file still has them. An unreachable receiver is tried again until the
removal of the container.
"""

import asyncio
import logging
import os
import socket
from collections.abc import Sequence
from functools import partial
from pathlib import Path

import msgspec

from api.errors import Internal, InvalidArgument
from base import decoding
from base.clock import rfc3339nano
from base.supervise import OnFailure, cancel_and_wait
from worker.engine.containers.deps import Deps
from worker.engine.containers.model import ContainerRecord
from worker.engine.containers.store import Container
from worker.engine.logs.drivers.connections import Link
from worker.engine.logs.drivers.driver import Driver
from worker.engine.logs.drivers.info import ContainerInfo, render_tag, select_attributes
from worker.engine.logs.drivers.options import REMOTE, is_remote
from worker.engine.logs.drivers.plugin import PluginDriver
from worker.engine.logs.entries import LogLine
from worker.engine.logs.following import pause
from worker.engine.logs.reader import Cursor, LogReader

log = logging.getLogger(__name__)

FINISH_S, UNREACHABLE_S = 10.0, 1.0
"""Seconds that the removal of a container waits for its last lines to be sent: as long as dockerd if the receiver takes
lines, shorter if the receiver can't be reached."""


class LogShipper:
    """The senders of this daemon."""

    def __init__(self, deps: Deps) -> None:
        self._deps = deps
        self._shipments: dict[str, tuple[_Shipment, asyncio.Task[None]]] = {}

    async def check(self, record: ContainerRecord) -> None:
        """Before a start: can the receiver be reached, and is the tag a template? Raises Internal, as dockerd does, if
        not."""
        try:
            if is_remote(record.host_config.log_config):
                await self._make_driver(record).check()
            else:
                log_attributes(record)
        except InvalidArgument as error:
            raise Internal(f"failed to initialize logging driver: {error.message}") from None
        except OSError as error:
            raise Internal(f"failed to initialize logging driver: {error.strerror or error}") from None

    def start_shipping(self, container: Container) -> None:
        """Send all lines of the log, present and future, until the container has ended. Idempotent."""
        if not is_remote(container.record.host_config.log_config) or container.id in self._shipments:
            return
        try:
            driver = self._make_driver(container.record)
        except InvalidArgument:
            return  # the tag is bad: the container never started
        shipment = _Shipment(self._deps, container, driver)
        task = self._deps.owner.supervise(
            partial(self._ship, shipment), name=f"ship {container.id[:12]}", on_failure=OnFailure.RESTART
        )
        self._shipments[container.id] = (shipment, task)

    def unsent(self) -> list[tuple[ContainerRecord, str]]:
        """The running containers whose receiver is unreachable, each with the error."""
        waiting = (
            shipment
            for shipment, _ in self._shipments.values()
            if not shipment.reachable and shipment.container.running
        )
        return [(shipment.container.record, shipment.error) for shipment in waiting]

    def _make_driver(self, record: ContainerRecord) -> Driver | PluginDriver:
        """Raises InvalidArgument for a malformed tag."""
        wanted = record.host_config.log_config
        if wanted.type in REMOTE:
            return Driver(wanted.type, wanted.config or {}, container_info_of(record))
        return PluginDriver(wanted.type, container_info_of(record), self._deps.plugins)

    async def _ship(self, shipment: _Shipment) -> None:
        while not await shipment.run():
            pass
        # No await between the last look at the container and this line: a new run begins a new shipment.
        self._shipments.pop(shipment.container.id, None)

    async def finish(self, container_id: str) -> None:
        """The log is about to be removed: wait a while for unsent lines."""
        entry = self._shipments.get(container_id)
        if entry is None:
            return
        shipment, task = entry
        done, _ = await asyncio.wait([task], timeout=UNREACHABLE_S)
        if not done and shipment.reachable:
            await asyncio.wait([task], timeout=FINISH_S - UNREACHABLE_S)
        if not task.done():
            log.warning("container removed before its log was sent container=%s", container_id[:12])
            await cancel_and_wait(task)
        self._shipments.pop(container_id, None)


class _Shipment:
    """Sends the lines of a single container."""

    def __init__(self, deps: Deps, container: Container, driver: Driver | PluginDriver) -> None:
        self._deps = deps
        self.container = container
        self._driver = driver
        self._link: Link | None = None
        self.reachable = True
        self.error = ""

    async def run(self) -> bool:
        """Send until the container has ended and all lines are sent. False if the container runs again meanwhile."""
        deps, container = self._deps, self.container
        reader = LogReader(deps.layout.log(container.id))
        path = deps.layout.log_position_file(container.id)
        with deps.directories.watch(deps.layout.directory(container.id)) as changed:
            return await self._send_lines(reader, path, changed)

    async def _send_lines(self, reader: LogReader, path: Path, changed: asyncio.Event | None) -> bool:
        deps, container = self._deps, self.container
        try:
            cursor = await deps.disk.run(_load_cursor, path)
            if cursor is not None and not await deps.disk.run(reader.resume, cursor):
                log.warning("log rotated before it was sent, lines are lost container=%s", container.id[:12])
            while True:
                # Asked before reading, so all lines written before the end are read.
                over = container.run_ended.is_set()
                if changed is not None:
                    changed.clear()
                lines = await deps.disk.run(reader.read)
                if lines:
                    await self._send(lines)
                    await deps.disk.run(_save_cursor, path, reader.cursor())
                elif over:
                    if self._link is not None:
                        await self._link.finish()
                    return container.run_ended.is_set()
                else:
                    await pause(container.run_ended, changed)
        finally:
            reader.close()
            self._hang_up()

    async def _send(self, lines: Sequence[LogLine]) -> None:
        messages, acks = self._driver.encode(lines)
        while messages:
            try:
                if self._link is None:
                    self._link = await self._driver.connect()
                await self._link.send(messages, acks)
            except OSError as error:
                self._report_reachability(False, error)
                self._hang_up()
                await asyncio.sleep(self._driver.retry_s)
            else:
                self._report_reachability(True)
                return

    def _report_reachability(self, reachable: bool, error: OSError | None = None) -> None:
        self.error = "" if error is None else error.strerror or str(error)
        if reachable != self.reachable:
            self.reachable = reachable
            words = "log receiver is back" if reachable else "log receiver can't be reached, lines wait"
            log.warning("%s container=%s error=%s", words, self.container.id[:12], error)

    def _hang_up(self) -> None:
        link, self._link = self._link, None
        if link is not None:
            link.close()


def log_attributes(record: ContainerRecord) -> dict[str, str]:
    """The attributes of every line for `docker logs --details`. Raises InvalidArgument for a malformed tag."""
    facts = container_info_of(record)
    template = facts.options.get("tag", "")
    return {**facts.extra, "tag": render_tag(template, facts)} if template else dict(facts.extra)


def container_info_of(record: ContainerRecord) -> ContainerInfo:
    """The container as log drivers know it."""
    config, options = record.config, record.host_config.log_config.config or {}
    labels, env = config.labels or {}, config.env or []
    return ContainerInfo(
        id=record.id,
        name=record.name,
        image=config.image,
        image_id=record.image_id,
        command=[record.path, *record.args],
        created=rfc3339nano(record.created_ns),
        hostname=socket.gethostname(),
        pid=os.getpid(),
        extra=select_attributes(options, labels, env),
        options=options,
        labels=labels,
        env=env,
    )


def _load_cursor(path: Path) -> Cursor | None:
    """None before the first sent line. A damaged file (after a power loss) counts as none: all lines are sent again."""
    try:
        return decoding.from_json(path.read_bytes(), Cursor)
    except OSError, msgspec.MsgspecError:
        return None


def _save_cursor(path: Path, cursor: Cursor | None) -> None:
    if cursor is None:
        return
    temporary = path.with_suffix(".tmp")
    try:
        temporary.write_bytes(msgspec.json.encode(cursor))
        temporary.rename(path)
    except OSError as error:
        log.warning("failed to save the log offset, lines may be sent twice file=%s error=%s", path, error)
