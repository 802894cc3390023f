"""Shared by the tests of overlay state."""

from api.types.dataplane import (
    Overlay,
    OverlayPool,
    OverlayPort,
    OverlayService,
    OverlayTask,
)

HERE, THERE = "192.168.0.1", "192.168.0.2"


def overlay(network_id: str = "net", **more: object) -> Overlay:
    pools = [
        OverlayPool(subnet="10.1.0.0/24", gateway="10.1.0.1"),
        OverlayPool(subnet="10.2.0.0/24", gateway="10.2.0.1"),
    ]
    return Overlay(id=network_id, name=network_id, vni=300, pools=pools, local=HERE, **more)  # type: ignore[arg-type]


def task(number: int, node: str = HERE, *, serving: bool = True) -> OverlayTask:
    return OverlayTask(
        id=f"t{number}", name=f"web.{number}.t{number}", address=f"10.1.0.{number}", node=node, serving=serving,
        container_id=f"{number}" * 64,
    )  # fmt: skip


def service(*tasks: OverlayTask, network_id: str = "net", vip: str = "10.1.0.2", name: str = "web") -> OverlayService:
    ports = [OverlayPort(protocol="tcp", published=8080, target=80)]
    return OverlayService(
        network_id=network_id, id=name, name=name, vip=vip, aliases=["www"], tasks=list(tasks), ports=ports
    )
