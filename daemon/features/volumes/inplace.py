"""Whether `shoal volume restore --replace` may put directories and files back at their paths. Pure."""

from collections.abc import Collection, Mapping, Sequence

from api.errors import Conflict
from api.rules.labels.backuplabels import included_binds
from api.rules.volumes.volumenames import bind_name
from api.types.mountsharing import place_of
from api.types.objects import Service, TaskState
from manager.labels import backuppolicy
from manager.store.view import View


def select_paths(service: Service, slot: int, names: Collection[str]) -> dict[str, str]:
    """By their `names` in the snapshot, the paths that go back in place. One that a label lists may be the host's own,
    or shared storage, so it goes into a new volume."""
    listed = set(map(bind_name, included_binds(service.spec.labels)))
    paths = backuppolicy.bind_sources(service, slot)
    return {name: path for name, path in paths.items() if name in names and name not in listed}


def check(
    view: View, service: str, node_id: str, paths: Mapping[str, str], filled: Collection[str], volumes: Sequence[str]
) -> None:
    """Raises Conflict with the way on.

    Args:
        paths: by their names in the snapshot.
        filled: the paths that have data on the node.
        volumes: the others that the request restores.
    """
    for name, path in paths.items():
        if path in filled:
            selection = " ".join(f"--volume {volume}" for volume in volumes)
            raise Conflict(
                f"{path} on node {view.node_name(node_id)} has files, which a restore never replaces. shoal volume "
                f"restore {service} --volume {name} puts the snapshot's files into a new volume: copy them from there"
                + (f". To replace only the volumes, pass {selection}" if volumes else "")
            )
        # A container would go on writing to the directory that the restore has taken away.
        for user in view.all(Service):
            places = map(place_of, user.spec.task_template.container_spec.mounts)
            tasks = (task for task in view.tasks_of_service(user.id) if task.node_id == node_id)
            is_running = any(task.status.state is TaskState.RUNNING for task in tasks)
            if is_running and any(f"{place}/".startswith(f"{path}/") for place in places):
                raise Conflict(f"service {user.spec.name} uses {path}. Scale it to 0 first")
