"""A member of a swarm comes back from unexpected errors of its manager and its agent."""

import errno
from pathlib import Path

import pytest

from api.types.cluster import SwarmInit
from api.types.levels import LEVEL
from api.types.objects import NodeDescription, NodeState
from base import taskhealth
from tests.support.waiting import eventually
from tests.unit.daemon.nodes import Node
from tests.unit.manager.swarm import Swarm, free_addr, service_spec

pytestmark = pytest.mark.virtual_time


async def test_the_manager_starts_again_after_an_error_in_raft(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    host, addr = Node(tmp_path), free_addr()
    async with host.up() as membership:
        await membership.init(SwarmInit(listen_addr=addr, advertise_addr=addr))
        first = membership.manager()

        def fail() -> None:
            raise OverflowError("too large")

        monkeypatch.setattr(first.raft, "_maybe_yield_leadership", fail)
        await eventually(lambda: "OverflowError: too large" in membership.info().error)
        assert any(problem.task == "swarm-member/manager" for problem in taskhealth.list_problems())
        await eventually(lambda: membership.info().control_available and not membership.info().error)
        await membership.manager().control.create_service(service_spec())
        await eventually(lambda: bool(host.engine.boxes))


async def test_the_agent_survives_a_description_that_cannot_be_read(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with Swarm(tmp_path) as swarm:
        host, errors = swarm.first, [OSError(errno.EMFILE, "Too many open files")] * 2
        await swarm.until_state(host, NodeState.READY)

        def describe(_: object) -> NodeDescription:
            if errors:
                raise errors.pop()
            return NodeDescription(hostname="renamed", level=LEVEL)

        monkeypatch.setattr(type(host), "description", property(describe), raising=False)

        async def is_renamed() -> bool:
            found = await host.control().get_node(host.identity.node_id)
            return found.description is not None and found.description.hostname == "renamed"

        await swarm.until(is_renamed)


async def test_a_restarted_manager_has_its_role_when_its_start_returns(tmp_path: Path) -> None:
    host = Node(tmp_path)
    addr = free_addr()
    async with host.up() as membership:
        await membership.init(SwarmInit(listen_addr=addr, advertise_addr=addr))
    async with host.up() as membership:
        assert membership.info().control_available
        assert membership.info().local_node_state == "active"
        await membership.manager().control.create_service(service_spec())
