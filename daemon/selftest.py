"""The self-test of `shoal doctor`: runs a container, which resolves its own name in a network of its own.

The daemon runs the test, so an interrupted command leaves nothing behind. All objects of a test have the label `LABEL`;
if the daemon dies during a test, the next one removes them.
"""

import asyncio
import logging
import secrets

from api.errors import ShoalError
from api.types.container import CreateBody, CreateOptions, HostConfig, LogConfig
from api.types.network import NetworkCreate
from api.types.stream import LogOptions
from api.types.system import SelfTestResult
from base.supervise import TaskOwner
from daemon.engine import BUSYBOX, Engine
from worker.engine.images.builtin import add_busybox

log = logging.getLogger(__name__)
LABEL = "shoal.selftest"
TIMEOUT_S = 30
_LABELS, _FILTER = {LABEL: "true"}, {"label": [LABEL]}
_NOT_RESOLVED = 53
"""The container's exit code if it ran, and the lookup failed."""


class SelfTest:
    """One per daemon. Concurrent callers share a test."""

    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        self._owner = TaskOwner("self-test")
        self._running: asyncio.Task[SelfTestResult] | None = None

    async def run(self) -> SelfTestResult:
        if self._running is None or self._running.done():
            self._running = self._owner.spawn(self._run_test(), name="test")
        return await asyncio.shield(self._running)

    async def close(self) -> None:
        await self._owner.close()

    async def _run_test(self) -> SelfTestResult:
        if not BUSYBOX.exists():
            return SelfTestResult(step="image", error=f"{BUSYBOX} is missing")
        engine, name = self._engine, f"shoal-selftest-{secrets.token_hex(4)}"
        result = SelfTestResult(step="image")
        try:
            async with asyncio.timeout(TIMEOUT_S):
                image = await add_busybox(engine.store, BUSYBOX, f"{name}:latest", _LABELS)
                result.step = "network"
                await engine.networks.create(NetworkCreate(name=name, internal=True, labels=_LABELS))
                result.step = "container"
                status, output = await self._run_nslookup(name, image)
            if status == 0:
                return SelfTestResult()
            result.step = "dns" if status == _NOT_RESOLVED else "container"
            result.error = output if status == _NOT_RESOLVED else f"exit code {status}: {output}"
        except TimeoutError:
            result.error = f"no result in {TIMEOUT_S} s"
        except ShoalError as error:
            result.error = error.message
        except OSError as error:
            result.error = str(error)
        finally:
            await self.clean_up()
        return result

    async def _run_nslookup(self, name: str, image: str) -> tuple[int, str]:
        """Exit code and output. nslookup asks the DNS server, and never /etc/hosts."""
        containers = self._engine.containers
        body = CreateBody(
            image=image,
            cmd=["sh", "-c", f"nslookup -type=a {name}. || exit {_NOT_RESOLVED}"],
            labels=_LABELS,
            host_config=HostConfig(network_mode=name, log_config=LogConfig(type="json-file")),
        )
        created = await containers.create(name, body, CreateOptions())
        await containers.start(created.id)
        status = await containers.wait(created.id)
        lines = containers.log_lines(created.id, LogOptions(stdout=True, stderr=True), asyncio.Event())
        return status, " ".join("".join([line.log async for some in lines for line in some]).split())

    async def clean_up(self) -> None:
        """Remove the objects of all tests. A failure is logged; the next call tries again."""
        engine = self._engine
        try:
            for container in await engine.containers.list(all=True, filters=_FILTER):
                await engine.containers.remove(container.id, force=True)
            for network in engine.networks.list(_FILTER):
                await engine.networks.remove(network.id)
            for image in engine.images.list(_FILTER):
                await engine.images.remove(image.id, force=True, prune=True)
        except (ShoalError, OSError) as error:
            log.warning("failed to remove the objects of a self-test label=%s error=%s", LABEL, error)
