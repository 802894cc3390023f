"""What a deployment changes, and in which order. Pure."""

from collections.abc import Mapping, Sequence

import msgspec
from msgspec.structs import replace

from api.errors import InvalidArgument
from api.rules.labels import publishing, runoptions
from api.rules.specs import templates
from api.types.labels import PORT_CHECK, SCHEDULE
from api.types.network import NetworkCreate
from api.types.swarm import ServiceSpec
from api.types.swarm_views import TaskView
from api.types.volumelocations import Location
from cli.swarm.deploy.masking import select_private
from cli.swarm.deploy.model import File, Stack, StackService
from cli.swarm.deploy.plan.moves import Move, with_priorities, without_ports
from cli.swarm.deploy.swarm import Deployed


class Plan(msgspec.Struct, frozen=True, kw_only=True):
    stack: Stack
    current: Mapping[str, Deployed]
    locations: Sequence[Location] = ()
    """Those to which its services refer."""
    networks: Sequence[NetworkCreate] = ()
    """To be created."""
    files: Sequence[File] = ()
    """To be created."""
    file_ids: Mapping[tuple[str, str], str] = {}
    """By kind and name. Those of `files` are placeholders."""
    removed_first: Sequence[str] = ()
    """The services to remove before the rollout."""
    removed_last: Sequence[str] = ()
    priorities: Mapping[str, dict[str, str]] = {}
    """For services of `removed_last`, the labels with which they keep their routes until then."""
    moves: Sequence[Move] = ()
    givers: Mapping[str, Mapping[str, set[str]]] = {}
    """For each service, those that stay and give data up to it, each with the sources of those mounts."""
    taken_over: Mapping[str, set[str]] = {}
    """By service, the data to which it begins to write."""
    changed: frozenset[str] = frozenset()
    """The services to create or update."""
    replaced: frozenset[str] = frozenset()
    """Those of them that get other tasks."""
    lines: Sequence[str] = ()
    """As it is printed."""
    private_values: frozenset[str] = frozenset()
    """Those to hide in the output of tasks."""
    has_read_file: bool = False
    """Only a Compose file shows which variables are private."""

    def list_hidden(self, task: TaskView) -> frozenset[str]:
        """Without the file, as in a rollback, a promotion or the leader's check, any variable may be private."""
        if self.has_read_file:
            return self.private_values
        entries = (entry.partition("=") for entry in task.spec["ContainerSpec"].get("Env") or ())
        return self.private_values | select_private((name, value) for name, _, value in entries)

    @property
    def removed_names(self) -> list[str]:
        return [*self.removed_first, *self.removed_last]

    @property
    def stopped(self) -> set[str]:
        """They get their new specs, and no tasks."""
        return {name for name, service in self.current.items() if service.is_stopped}

    def changed_specs(self) -> list[ServiceSpec]:
        return [self.spec(service) for service in self.stack.services if service.spec.name in self.changed]

    def interim_spec(self, name: str, *, has_released: bool = False) -> ServiceSpec:
        """Of a service until its update or removal. `has_released`: the ports that other services get."""
        spec = with_priorities(self.current[name].spec, self.moves)
        spec = replace(spec, labels=spec.labels | self.priorities.get(name, {}))
        return without_ports(spec, self.ports_given_by(name) if has_released else ())

    def ports_given_by(self, name: str) -> set[tuple[str, int]]:
        return {port for move in self.moves if move.giver == name for port in move.ports}

    def spec(self, service: StackService) -> ServiceSpec:
        """With the IDs of secrets and configs, and with what the file leaves to the swarm."""
        wanted = service.spec
        task, container = wanted.task_template, wanted.task_template.container_spec
        container = replace(
            container,
            secrets=[
                replace(secret, secret_id=self.file_ids["secret", secret.secret_name]) for secret in container.secrets
            ],
            configs=[
                replace(config, config_id=self.file_ids["config", config.config_name]) for config in container.configs
            ],
        )
        spec = replace(wanted, task_template=replace(task, container_spec=container))
        if (current := self.current.get(wanted.name)) is None:
            return spec
        # The swarm applies these labels only to new tasks, and replaces none for them.
        # A schedule's next run has them anyway.
        force = service.force or (SCHEDULE not in spec.labels and _labels_change_containers(current.spec, spec))
        task = replace(spec.task_template, force_update=current.spec.task_template.force_update + force)
        scaled = spec.mode.replicated is not None and spec.mode.replicated.replicas is None
        mode = current.spec.mode if scaled and current.spec.mode.replicated is not None else spec.mode
        return replace(spec, task_template=task, mode=mode)


def _labels_change_containers(before: ServiceSpec, after: ServiceSpec) -> bool:
    """Whether the containers of `after` would be different with the labels of `before`."""
    if runoptions.options_in(before.labels) != runoptions.options_in(after.labels):
        return True
    if before.labels.get(PORT_CHECK) != after.labels.get(PORT_CHECK) == "false":  # a task may be waiting for its port
        return True
    old, new = publishing.values_by_port(before.labels), publishing.values_by_port(after.labels)
    common_ports = set(before.host_ports) & set(after.host_ports)
    if any(old.get(port.published_port) != new.get(port.published_port) for port in common_ports):
        return True
    container = after.task_template.container_spec
    try:
        expanded = [
            templates.expand_container(container, templates.make_context(labels=spec.labels))
            for spec in (before, after)
        ]
    except InvalidArgument:  # the manager refuses it
        return False
    return expanded[0] != expanded[1]
