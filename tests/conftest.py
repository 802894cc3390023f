"""What all tests share: promises are counted, and a test that leaves asyncio tasks behind fails."""

import asyncio
import inspect
import signal
from collections.abc import AsyncIterator, Iterator
from typing import Any

import hypothesis
import pytest
import pytest_asyncio

from tests import isolation
from tests.conformance.plugin import Recorder

pytest.register_assert_rewrite("tests.support")

GRPC_ENDS_S = 5.0


# The same examples everywhere and each time, and no time limit for one of them: machines are slow at times.
hypothesis.settings.register_profile(
    "shoal",
    derandomize=True,
    deadline=None,
    database=None,
    suppress_health_check=[hypothesis.HealthCheck.too_slow],
)
hypothesis.settings.load_profile("shoal")


def pytest_configure(config: pytest.Config) -> None:
    config.pluginmanager.register(Recorder(), "promises")
    config.pluginmanager.register(isolation, "isolation")
    # A shell starts a background job with SIGINT ignored, and the commands that tests interrupt would inherit that.
    if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
        signal.signal(signal.SIGINT, signal.default_int_handler)


def _is_of_grpc(task: asyncio.Task[Any]) -> bool:
    call = getattr(task.get_coro(), "__qualname__", "").startswith("_AioCall.")
    return call or task.get_name().startswith(("rpc_task", "HandleExceptions["))


@pytest.fixture(autouse=True)
def _virtual_time(request: pytest.FixtureRequest) -> Iterator[None]:
    """A test's own marker `real_time` overrides its file's `virtual_time`."""
    markers = {marker.name for marker in request.node.iter_markers()}
    is_async = inspect.iscoroutinefunction(getattr(request, "function", None))
    if not is_async or "virtual_time" not in markers or "real_time" in markers:
        yield
        return
    from tests.support import virtualtime  # it loads most of the product

    with virtualtime.installed():
        yield


@pytest_asyncio.fixture(autouse=True)
async def _no_task_is_left(_virtual_time: None, request: pytest.FixtureRequest) -> AsyncIterator[None]:
    """Every asyncio task has an owner, and its owner ends it."""
    if not inspect.iscoroutinefunction(getattr(request, "function", None)):
        yield
        return
    before = asyncio.all_tasks()
    yield
    left = asyncio.all_tasks() - before - {asyncio.current_task()}
    # gRPC's own end a few turns after their server has stopped, or their channel was closed.
    ending = {task for task in left if _is_of_grpc(task)}
    if ending:
        left -= (await asyncio.wait(ending, timeout=GRPC_ENDS_S))[0]
    assert not left, f"asyncio tasks left behind: {[task.get_name() for task in left]}"
