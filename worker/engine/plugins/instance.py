"""An enabled plugin at work: its container is started, watched, started again after its end, and stopped.

Invariants: `start` returns once the plugin listens on its socket, or leaves nothing behind. Between `start` and `stop`
the process is started again whatever ends it, with growing delays until a steady run. The plugin's mounts stay during a
restart, for containers may use them.
"""

import asyncio
import json
import logging
import signal
from collections.abc import Sequence
from pathlib import Path

from api.errors import Internal, NotFound, ShoalError
from base import faultpoint
from base.backoff import backoff_delay
from base.clock import NS, Clock
from base.offload import Pool
from base.supervise import OnFailure, TaskOwner, cancel_and_wait
from worker.engine.interfaces import ContainerPlan, Process
from worker.engine.plugins import roots, settings
from worker.engine.plugins.config import PluginConfig
from worker.engine.plugins.model import PluginRecord
from worker.engine.plugins.plan import PluginPaths, build, process_io
from worker.engine.plugins.runner import Runner
from worker.engine.runtime.host import DeviceNode, all_devices, device_node

log = logging.getLogger(__name__)

LISTEN_S = 30.0
"""A program without a listener after this time is no plugin."""
STOP_S = 10.0
"""Between SIGTERM and SIGKILL."""
POLL_S = 0.02
FIRST_DELAY_S = 0.1
DELAY_MAX_S = 30.0
STEADY_NS = 10 * NS
"""A run of this length clears the count of earlier failures."""
SOCKET_PATH_MAX = 107


def delay_s(failures: int) -> float:
    """The delay before the next start, after so many short runs in a row."""
    return backoff_delay(failures + 1, FIRST_DELAY_S, DELAY_MAX_S)


class Instance:
    """A plugin, from `start` (or `adopt`) to `stop`."""

    def __init__(
        self,
        record: PluginRecord,
        config: PluginConfig,
        paths: PluginPaths,
        layers: Sequence[Path],
        runner: Runner,
        disk: Pool,
        owner: TaskOwner,
        clock: Clock,
    ) -> None:
        self._record = record
        self._config = config
        self._paths = paths
        self._layers = layers
        self._runner = runner
        self._disk = disk
        self._owner = owner
        self._clock = clock
        self._keeper: asyncio.Task[None] | None = None
        self._process: Process | None = None
        self.ready = asyncio.Event()
        """Somebody listens on the socket."""
        self.failed = False
        """The last restart has failed."""

    @property
    def socket(self) -> Path:
        return self._paths.sockets / self._config.interface.socket

    async def start(self, listen_s: float = LISTEN_S) -> None:
        """Start the plugin, with `listen_s` to begin listening. Raises ShoalError with the reason; nothing is left
        then."""
        if len(str(self.socket).encode()) > SOCKET_PATH_MAX:
            raise Internal(f"{self.socket} is too long a path for a socket")
        try:
            await self._prepare_root()
            self._process = await self._start_and_await_socket(listen_s)
        except BaseException:
            await asyncio.shield(self._release_resources())
            raise
        faultpoint.reach("plugin.running")
        self._start_supervision()

    async def adopt(self) -> None:
        """Take up the process from before the daemon's restart, or start a new process. A failed start is repeated in
        the background."""
        runtime = await self._runner.runtime()
        try:
            process = await runtime.adopt(self._record.id, process_io(self._paths), self._paths.exit_file)
            if process is not None:
                await self._wait_until_listening(process)
                self._process = process
        except (ShoalError, OSError) as error:
            log.warning("restarting plugin plugin=%s error=%s", self._record.full_name, error)
        if self._process is None:
            await self._start_again()
        self._start_supervision()

    async def stop(self) -> None:
        """Stop the plugin and free its resources."""
        self.ready.clear()
        await self.leave()
        await self._stop()
        await self._release_resources()

    async def leave(self) -> None:
        """Stop watching the plugin, which runs on."""
        keeper, self._keeper = self._keeper, None
        if keeper is not None:
            await cancel_and_wait(keeper)

    # --- a single run -----------------------------------------------------------------------------------------------

    async def _start_and_await_socket(self, listen_s: float = LISTEN_S) -> Process:
        """Create, start, and wait for the plugin to listen."""
        runtime = await self._runner.runtime()
        await runtime.delete(self._record.id)  # an adopted process without a listener still runs
        await self._disk.run(roots.clear_sockets, self._paths)
        host = await self._runner.host()
        spec = build(self._record, self._config, self._paths, await self._disk.run(self._list_devices), host)
        plan = ContainerPlan(
            id=self._record.id,
            bundle=self._paths.bundle,
            spec=spec,
            io=process_io(self._paths),
            exit_file=self._paths.exit_file,
        )
        process = await runtime.create(plan)
        try:
            await runtime.start(self._record.id)
            await self._wait_until_listening(process, listen_s)
        except BaseException:
            await asyncio.shield(runtime.delete(self._record.id))
            raise
        return process

    def _list_devices(self) -> list[DeviceNode]:
        if self._config.linux.allow_all_devices:
            return all_devices()
        wanted = settings.effective_devices(self._config, self._record.overrides)
        return [device_node(device.path) for device in wanted if device.path]

    async def _wait_until_listening(self, process: Process, listen_s: float = LISTEN_S) -> None:
        """Wait until the socket takes connections. Raises Internal when the process ends before, or takes too long."""
        socket = self._config.interface.socket
        ended = self._owner.spawn(process.wait(), name=f"end of {self._record.id[:12]}")
        try:
            async with asyncio.timeout(listen_s):
                while not await self._accepts_connections():
                    await asyncio.wait([ended], timeout=POLL_S)
                    if ended.done():
                        last_output = await self._disk.run(_last_words, self._paths.log)
                        raise Internal(
                            f"it ended with code {ended.result().code} before it listened on {socket}"
                            f"{f': {last_output}' if last_output else ''}"
                        )
        except TimeoutError:
            raise Internal(f"it does not listen on {socket} after {listen_s:g} s") from None
        finally:
            ended.cancel()
        self.ready.set()

    async def _accepts_connections(self) -> bool:
        try:
            _, writer = await asyncio.open_unix_connection(self.socket)
        except OSError:
            return False
        writer.close()
        return True

    # --- run after run ----------------------------------------------------------------------------------------------

    def _start_supervision(self) -> None:
        self._keeper = self._owner.supervise(
            self._run_on, name=f"keep {self._record.id[:12]}", on_failure=OnFailure.RESTART
        )

    async def _run_on(self) -> None:
        """Wait for the end of every run, and begin the next."""
        failures, began_ns = 0, self._clock.now_ns()
        while True:
            if self._process is not None:
                ended = await self._process.wait()
                self._process = None
                self.ready.clear()
                if self._clock.now_ns() - began_ns >= STEADY_NS:
                    failures = 0
                log.warning("plugin ended plugin=%s code=%d", self._record.full_name, ended.code)
            await asyncio.sleep(delay_s(failures))
            failures, began_ns = failures + 1, self._clock.now_ns()
            await self._start_again()

    async def _start_again(self) -> None:
        """Start the plugin again. A failure is logged: the next try comes later."""
        try:
            await self._prepare_root()
            self._process = await self._start_and_await_socket()
            self.failed = False
        except (ShoalError, OSError) as error:
            self.failed = True
            log.error("plugin does not start plugin=%s error=%s", self._record.full_name, error)

    async def _stop(self) -> None:
        runtime = await self._runner.runtime()
        process, self._process = self._process, None
        try:
            await runtime.kill(self._record.id, signal.SIGTERM)
        except NotFound:
            process = None  # the process has ended
        if process is not None:
            try:
                async with asyncio.timeout(STOP_S):
                    await process.wait()
            except TimeoutError:
                log.warning("plugin does not stop, and is killed plugin=%s", self._record.full_name)
        await runtime.delete(self._record.id)

    async def _prepare_root(self) -> None:
        propagated = bool(self._config.propagated_mount)
        await self._disk.run(roots.prepare, self._paths, self._layers, propagated=propagated)

    async def _release_resources(self) -> None:
        await self._disk.run(roots.unmount_all, self._paths)


def _last_words(path: Path) -> str:
    """The last line in the plugin's log."""
    try:
        lines = path.read_bytes().splitlines()
        return str(json.loads(lines[-1])["log"]).strip()[:500]
    except OSError, ValueError, LookupError:
        return ""
