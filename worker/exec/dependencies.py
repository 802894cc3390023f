"""The secrets and configs sent by the managers: in memory alone, for as long as tasks need them."""

import asyncio
import platform
import posixpath
import socket
from collections.abc import Iterable, Sequence

from msgspec.structs import replace

from api.errors import NotFound, Unavailable
from api.rules.labels import secretenv
from api.rules.specs import templates
from api.types.objects import Task
from api.types.secret import Dependency, Kind
from api.types.swarm import DIRECTORY, ContainerSpec, FileTarget
from base.gotemplate import Record
from worker.engine.containers.rootfs.secrets import SecretFile

SECRETS = "/run/secrets"
"""Directory of secrets without a path of their own. Such configs are in the root directory."""


class DependencyStore:
    """The secrets and configs of a node."""

    def __init__(self) -> None:
        self._held: dict[str, Dependency] = {}
        self._changed = asyncio.Event()
        """Set after a manager's first complete message; before, missing secrets and configs may still come."""

    def apply_update(self, update: Iterable[Dependency], remove: Iterable[str], *, complete: bool) -> None:
        """Take over a manager's message. `complete`: `update` has all secrets and configs."""
        if complete:
            self._held.clear()
            self._changed.set()
        for dependency_id in remove:
            self._held.pop(dependency_id, None)
        self._held.update((dependency.id, dependency) for dependency in update)

    def forget(self) -> None:
        """The node's agent ends: nobody needs the secrets and configs, and another manager may send more."""
        self._held.clear()
        self._changed.clear()

    async def ready(self, task: Task) -> None:
        """Wait for a manager's message, if the task has secrets or configs. Raises NotFound for a secret or config
        missing in the swarm."""
        if task.spec.container_spec.has_dependencies:
            await self._changed.wait()
            self.files_for(task)
            self.variables(task)

    def variables(self, task: Task) -> list[str]:
        """`NAME=VALUE` for those from secrets. Raises NotFound, InvalidArgument, Unavailable."""
        variables = []
        for name, secret in task.spec.container_spec.secret_env.items():
            if not self._changed.is_set():
                raise Unavailable("no manager has sent the secrets of this task yet")
            held = (
                dependency
                for dependency in reversed(self._held.values())
                if dependency.id.startswith(secretenv.ID_PREFIX)
            )
            dependency = next((dependency for dependency in held if dependency.spec.name == secret), None)
            if dependency is None:
                raise NotFound(f"secret {secret} not found")
            data = dependency.spec.data
            if dependency.spec.templating is not None:
                data = self._render_template(task, f"secret {secret}", data, hidden=True)
            variables.append(f"{name}={secretenv.value_of(name, data)}")
        return variables

    def files_for(self, task: Task) -> Sequence[SecretFile]:
        """The files for the task's container. Raises NotFound, Unavailable."""
        wanted = list_references(task.spec.container_spec)
        if wanted and not self._changed.is_set():
            raise Unavailable("no manager has sent the secrets and configs of this task yet")
        files = []
        for kind, dependency_id, name, target in wanted:
            dependency = self._held.get(dependency_id)
            if dependency is None:
                raise NotFound(f"{kind} {name} not found")
            data = dependency.spec.data
            if dependency.spec.templating is not None:
                data = self._render_template(task, f"{kind} {name}", data, hidden=kind == "secret")
            uid, gid = int(target.uid or 0), int(target.gid or 0)
            files.append(
                SecretFile(target_path(kind, target), data, uid, gid, target.mode & 0o777, target.mode == DIRECTORY)
            )
        return files

    def _render_template(self, task: Task, what: str, data: bytes, *, hidden: bool) -> bytes:
        """A template's data for a single task. The task's other secrets and configs go by the names of their files."""
        spec = task.spec.container_spec
        variables = dict(
            entry.split("=", 1) for entry in expand_templates(task).spec.container_spec.env if "=" in entry
        )

        def content(wanted: Kind, name: str) -> str:
            ids = (
                dependency_id
                for kind, dependency_id, _, file in list_references(spec)
                if (kind, file.name) == (wanted, name)
            )
            return _decode(self._held[next(ids, "")].spec.data)

        functions = {
            "env": lambda name: variables.get(name, ""),
            "secret": lambda name: content("secret", name),
            "config": lambda name: content("config", name),
        }
        return templates.expand(_decode(data), names_of(task), what, functions, hidden=hidden).encode(*_CODEC)


_CODEC = ("utf-8", "surrogateescape")
"""From any bytes to a text, and back to the same bytes."""


def _decode(data: bytes) -> str:
    return data.decode(*_CODEC)


def names_of(task: Task) -> Record:
    """The values of placeholders in a task on this node."""
    return templates.context_of_task(task, hostname=socket.gethostname(), architecture=platform.machine(), os="linux")


def expand_templates(task: Task) -> Task:
    """The task with its placeholders filled in. Raises InvalidArgument."""
    container = templates.expand_container(task.spec.container_spec, names_of(task))
    return replace(task, spec=replace(task.spec, container_spec=container))


def list_references(spec: ContainerSpec) -> list[tuple[Kind, str, str, FileTarget]]:
    """(kind, id, name, file) of each. Pure."""
    secrets: list[tuple[Kind, str, str, FileTarget]] = [
        ("secret", secret.secret_id, secret.secret_name, secret.file)
        for secret in spec.secrets
        if secret.file is not None
    ]
    return secrets + [
        ("config", config.config_id, config.config_name, config.file)
        for config in spec.configs
        if config.file is not None
    ]


def target_path(kind: Kind, target: FileTarget) -> str:
    """The file's path in the container."""
    return posixpath.normpath(posixpath.join(SECRETS if kind == "secret" else "/", target.name))
