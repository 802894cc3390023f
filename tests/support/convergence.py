"""Shared by the tests of convergence."""

import msgspec

from api.types.objects import Service
from api.types.swarm import UpdateConfig
from manager.labels.definitions import REBALANCE
from tests.unit.manager import make


def service(name: str, replicas: int, image: str = "busybox:1", order: str = "stop-first") -> Service:
    of = make.service(replicas, task=make.template(image), update=UpdateConfig(parallelism=2, order=order))
    return msgspec.structs.replace(of, id=name, spec=msgspec.structs.replace(of.spec, name=name))


def rebalanced_service(of: Service, moves: str) -> Service:
    """With a budget of moves a minute."""
    return msgspec.structs.replace(of, spec=msgspec.structs.replace(of.spec, labels={REBALANCE: moves}))
