"""Which release of the nodes a spec needs."""

import pytest

from api.types.levels import Need, level_needed_by
from api.types.swarm import BindOptions, ContainerSpec, HealthCheck, Mount, ServiceSpec, TaskSpec, VolumeOptions


@pytest.fixture(autouse=True)
def later_fields(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ContainerSpec, "level", {"healthcheck": 1, "init": 1, "read_only": 1}, raising=False)
    monkeypatch.setattr(BindOptions, "level", {"non_recursive": 1}, raising=False)
    monkeypatch.setattr(VolumeOptions, "level", {"subpath": 2}, raising=False)


def service(**container: object) -> ServiceSpec:
    return ServiceSpec(task_template=TaskSpec(container_spec=ContainerSpec(image="i", **container)))  # type: ignore[arg-type]


@pytest.mark.parametrize(
    ("container", "level", "field"),
    [
        ({"healthcheck": HealthCheck()}, 1, "Healthcheck"),
        ({"init": False}, 1, "Init"),
        (
            {"mounts": [Mount(), Mount(bind_options=BindOptions(non_recursive=True))]},
            1,
            "Mounts.BindOptions.NonRecursive",
        ),
        ({"mounts": [Mount(volume_options=VolumeOptions(subpath="a"))]}, 2, "Mounts.VolumeOptions.Subpath"),
    ],
)
def test_later_fields_need_later_nodes(container: dict[str, object], level: int, field: str) -> None:
    assert level_needed_by(service(**container)) == Need(level, f"TaskTemplate.ContainerSpec.{field}")


def test_defaults_and_earlier_fields_need_nothing() -> None:
    plain = service(read_only=False, mounts=[Mount(source="v", bind_options=BindOptions(propagation="shared"))])
    assert level_needed_by(plain).level == 0
