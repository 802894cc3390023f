"""Short commands on a `World`, for tests of one situation each."""

from collections.abc import Callable
from typing import Any

from msgspec.structs import replace

from api.types.objects import Service, Task, TaskState
from api.types.swarm import ContainerSpec, Mount, RestartPolicy, ServiceMode, ServiceSpec, TaskSpec, UpdateConfig
from manager.store.store import Batch
from tests.simulation.services import specs
from tests.simulation.services.world import World, image_of

SETTLE_S = 15
FIELDS_OF_0_1_0 = (
    *("id", "meta", "spec", "previous_spec", "spec_version", "endpoint", "update_status", "registry_auth"),
    *("job", "last_scaling"),
)


def spec_of(
    labels: dict[str, str] | None = None,
    *,
    name: str = "web",
    replicas: int = 1,
    mode: ServiceMode | None = None,
    sleep_s: int = 0,
    restart: str = "any",
    mount: Mount | None = None,
    order: str = "stop-first",
    constraint: str = "",
) -> ServiceSpec:
    """With `sleep_s`, its tasks exit with 0 after that time."""
    args = ["sleep", str(sleep_s)] if sleep_s else []
    template = TaskSpec(
        container_spec=ContainerSpec(image="v1", args=args, mounts=[mount] if mount else []),
        restart_policy=RestartPolicy(condition=restart, max_attempts=0),
    )
    config = None if mode is not None and mode.is_job else UpdateConfig(parallelism=1, order=order)
    spec = ServiceSpec(name=name, labels=labels or {}, task_template=template, update_config=config)
    spec = specs.with_constraint(spec, constraint)
    return specs.with_replicas(spec, replicas) if mode is None else replace(spec, mode=mode)


class Scenario(World):
    """Each command waits until the swarm has reacted."""

    def create(self, spec: ServiceSpec, wait_s: float = SETTLE_S) -> None:
        self.run(self.control.create_service(spec))
        self.wait(wait_s)

    def update(
        self, change: Callable[..., ServiceSpec], *args: Any, name: str = "web", wait_s: float = SETTLE_S
    ) -> None:
        service = self.service(name)
        self.run(self.control.update_service(name, change(service.spec, *args), service.meta.version))
        self.wait(wait_s)

    def deploy(self, spec: ServiceSpec, wait_s: float = SETTLE_S) -> None:
        """As `docker stack deploy`, which keeps only `ForceUpdate`."""
        force = self.service(spec.name).spec.task_template.force_update
        spec = replace(spec, task_template=replace(spec.task_template, force_update=force))
        self.update(lambda _: spec, name=spec.name, wait_s=wait_s)

    def roll_back(self) -> None:
        service = self.service("web")
        self.run(self.control.update_service("web", service.spec, service.meta.version, roll_back=True))
        self.wait(3 * SETTLE_S)

    def drain(self, *node_ids: str, wait_s: float = SETTLE_S) -> None:
        for node_id in node_ids:
            self.update_node(node_id, availability="drain")
        self.wait(wait_s)

    def kill(self, image: str) -> None:
        self.crash(next(task for task in self.running() if image_of(task) == image))
        self.wait(2 * SETTLE_S)

    def running(self, name: str = "web") -> list[Task]:
        """The tasks whose containers run, by slot."""
        found = [
            task for task in self.tasks(name) if (host := self.hosts.get(task.node_id)) and task.id in host.containers
        ]
        return sorted(found, key=lambda task: task.slot)

    def images(self) -> list[str]:
        return sorted(map(image_of, self.running()))

    def nodes(self, name: str = "web") -> list[str]:
        return [task.node_id for task in self.running(name)]

    def ids(self) -> set[str]:
        return {task.id for task in self.running()}

    def runs(self) -> list[list[TaskState]]:
        """The states of each run's tasks, as far as the history goes."""
        by_run: dict[int, list[TaskState]] = {}
        for task in self.tasks("web"):
            by_run.setdefault(task.spec.force_update, []).append(task.status.state)
        return [states for _, states in sorted(by_run.items())]

    def drop_state(self, name: str = "web", **changes: Any) -> None:
        """Write the service as a leader of 0.1.0 does: without the fields that it does not know."""
        service = self.service(name)

        def change(batch: Batch) -> None:
            batch.put(Service(**{key: getattr(service, key) for key in FIELDS_OF_0_1_0} | changes))

        self.write(change)
