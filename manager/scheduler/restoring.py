"""The tasks that get no node because of a restore of the site. Pure."""

from api.types.mountsharing import is_local_volume, written_data
from api.types.objects import Service, Task
from api.types.swarm import HOST_NETWORK, ServiceSpec
from manager import isolation
from manager.cron.schedule import cronjob_service
from manager.store.view import View


def why_blocked(view: View, task: Task) -> str:
    """Empty if the task may start. This covers services without any label, which would start on empty volumes."""
    restore = view.site_restore()
    if restore is None:
        return ""
    if task.service_id in restore.held:
        return "waiting for shoal site restore to bring back its data"
    if not restore.rehearsal:
        return ""
    return why_suspended(ServiceSpec(task_template=task.spec), is_isolated=isolation.is_isolated(view, task))


def why_suspended(spec: ServiceSpec, *, is_isolated: bool) -> str:
    """Why a rehearsal does not run a service; empty if it does."""
    if cronjob_service([Service(id="", spec=spec)]) is not None:
        return "a rehearsal runs no schedules"
    if is_isolated and any(attachment.target == HOST_NETWORK for attachment in spec.task_template.networks):
        return "a rehearsal cannot block outbound traffic on the host's network"
    for mount in written_data(spec.task_template.container_spec.mounts):
        if mount.type == "volume" and not is_local_volume(mount):  # NFS or a driver: the same data as the site's
            return "a rehearsal does not write to volumes on shared storage"
    return ""
