"""Every route of the API, in one of three tables. Readers are refused a route that is in none. Pure."""

from collections.abc import Hashable
from typing import Final, NamedTuple

from api.types.container import ContainerInspect, ContainerSummary
from api.types.event import EventMessage
from api.types.history import Rates, Stats, Timeline
from api.types.httpproxy import HttpReport
from api.types.image import ImageInspect, ImageSummary
from api.types.network import Network
from api.types.overview import OverviewMessage, Problem
from api.types.servicestatus import ServiceReport
from api.types.site import SiteReport
from api.types.stacks import StackHistory
from api.types.swarm_views import NodeView, ServiceView, SpecView, SwarmView, TaskView
from api.types.system import SystemInfo, VersionInfo
from api.types.volume import Volume, VolumeList
from api.types.volumeviews import SwarmVolumes, TransferView
from api.types.wireguard import WireGuardStatus


class Json(NamedTuple):
    """One document of this type, reduced to the fields in `fields.py`."""

    kind: Hashable


class JsonLines(NamedTuple):
    """A stream of such documents, each of which the handler encodes with `to_json`."""

    kind: Hashable


class Unfiltered(NamedTuple):
    """Readers get all of it: logs and counters."""

    searches: bool = False
    """It starts processes on the nodes, so readers take turns."""


Readable = Json | JsonLines | Unfiltered

READERS: Final[dict[str, Readable]] = {
    "GET /_ping": Unfiltered(),
    "GET /configs": Json(list[SpecView]),
    "GET /configs/{id}": Json(SpecView),
    "GET /containers/json": Json(list[ContainerSummary]),
    "GET /containers/{name}/json": Json(ContainerInspect),
    "GET /containers/{name}/logs": Unfiltered(),
    "GET /containers/{name}/stats": Unfiltered(),
    "GET /events": JsonLines(EventMessage),
    "GET /images/json": Json(list[ImageSummary]),
    "GET /images/{name:.+}/json": Json(ImageInspect),
    "GET /info": Json(SystemInfo),
    "GET /networks": Json(list[Network]),
    "GET /networks/{name}": Json(Network),
    "GET /nodes": Json(list[NodeView]),
    "GET /nodes/{id}": Json(NodeView),
    "GET /secrets": Json(list[SpecView]),
    "GET /secrets/{id}": Json(SpecView),
    "GET /services": Json(list[ServiceView]),
    "GET /services/{id}": Json(ServiceView),
    "GET /services/{id}/logs": Unfiltered(),
    "GET /swarm": Json(SwarmView),
    "GET /swarm/wireguard": Json(WireGuardStatus),
    "GET /swarm/http": Json(HttpReport),
    "GET /swarm/http/logs": Unfiltered(),
    "GET /swarm/logs": Unfiltered(),
    "GET /swarm/logs/search": Unfiltered(searches=True),
    "GET /swarm/picture": JsonLines(OverviewMessage),
    "GET /swarm/rates": Json(Rates),
    "GET /swarm/stats": Json(Stats),
    "GET /swarm/site": Json(SiteReport),
    "GET /swarm/stacks/{name}/revisions": Json(StackHistory),
    "GET /swarm/status": Json(list[ServiceReport]),
    "GET /swarm/timeline": Json(Timeline),
    "GET /swarm/troubles": Json(list[Problem]),
    "GET /swarm/volumes": Json(SwarmVolumes),
    "GET /swarm/volumes/transfers/{id}": Json(TransferView),
    "GET /tasks": Json(list[TaskView]),
    "GET /tasks/{id}": Json(TaskView),
    "GET /tasks/{id}/logs": Unfiltered(),
    "GET /version": Json(VersionInfo),
    "GET /volumes": Json(VolumeList),
    "GET /volumes/{name}": Json(Volume),
}
"""For every role."""

ADMINS: Final = frozenset(
    {
        "GET /audit",
        "GET /containers/task/{id}/{what:json|logs|stats|top}",
        "GET /build/key",
        "GET /containers/{name}/changes",
        "GET /containers/{name}/checkpoints",
        "GET /containers/{name}/top",  # `ps e` prints the environment
        "GET /debug/background-tasks",
        "GET /debug/log-rotation",
        "GET /debug/losses",
        "GET /debug/node",
        "GET /debug/firewall",
        "GET /debug/pending-settings",
        "GET /debug/stalled-paths",
        "GET /distribution/{name:.+}/json",
        "GET /distribution/{name:.+}/volumes",
        "GET /exec/task/{id}/{exec}/{what:json}",
        "GET /exec/{id}/json",
        "GET /images/search",
        "GET /images/{name:.+}/attestations",
        "GET /images/{name:.+}/directory-digest",
        "GET /images/{name:.+}/missing-directories",
        "GET /images/{name:.+}/history",  # has build arguments and ENV
        "GET /plugins",
        "GET /plugins/privileges",
        "GET /plugins/{name:.+}",
        "GET /plugins/{name:.+}/json",
        "GET /swarm/access",
        "GET /swarm/alerts",
        "GET /swarm/firewalls",
        "GET /swarm/listeners",
        "GET /swarm/stacks/{name}/compose-containers",
        "GET /swarm/stacks/{name}/grants",
        "GET /swarm/stacks/{name}/value-names",
        "GET /system/df",
        "GET /tasks/{id}/container/{what:json|logs|stats|top}",
        "GET /tasks/{id}/exec/{exec}/{what:json}",
        "HEAD /containers/{name}/archive",
        "POST /containers/task/{id}/{what:resize}",
        "POST /containers/{name}/resize",
        "POST /containers/{name}/wait",
        "POST /debug/network-check",
        "POST /exec/task/{id}/{exec}/{what:resize}",
        "POST /exec/{id}/resize",
        "POST /services/{id}/closed-ports",
        "POST /services/{id}/data-changes",
        "POST /services/{id}/progress",
        "POST /services/{id}/port-responses",
        "POST /services/{id}/responses",
        "POST /services/{id}/untouched-data",
        "POST /session",
        "GET /swarm/volumes/locations",
        "POST /swarm/missing-images",
        "POST /swarm/plan",
        "POST /swarm/site/snapshots",
        "POST /swarm/stacks/{name}/data-plan",
        "POST /swarm/stacks/{name}/grant-check",
        "POST /swarm/version-key",
        "POST /swarm/volumes/directories",
        "POST /swarm/volumes/restore-plan",
        "POST /swarm/volumes/snapshots",
        "POST /tasks/{id}/container/{what:exec}",  # these two only redirect
        "POST /tasks/{id}/exec/{exec}/{what:resize|start}",
    }
)
"""For administrators, and not in the audit log: they change nothing, and copy no files."""

AUDITED: Final[dict[str, str]] = {
    "DELETE /configs/{id}": "config.remove",
    "DELETE /containers/{name:.+}": "container.remove",
    "DELETE /containers/{name}/checkpoints/{checkpoint}": "container.remove-checkpoint",
    "DELETE /images/{name:.+}": "image.remove",
    "DELETE /networks/{name}": "network.remove",
    "DELETE /nodes/{id}": "node.remove",
    "DELETE /plugins/{name:.+}": "plugin.remove",
    "DELETE /secrets/{id}": "secret.remove",
    "DELETE /services/{id}": "service.remove",
    "DELETE /swarm/access/{name}": "access.revoke",
    "DELETE /swarm/alerts/receivers/{name}": "alerts.remove-receiver",
    "DELETE /swarm/alerts/silences": "alerts.unsilence",
    "DELETE /swarm/site": "site.turn-off",
    "DELETE /swarm/stacks/{name}/lock": "stack.unlock",
    "DELETE /swarm/stacks/{name}/revisions": "stack.clear-history",
    "DELETE /swarm/stacks/{name}/values": "stack.clear-values",
    "DELETE /volumes/{name}": "volume.remove",
    "GET /containers/{name}/archive": "container.copy-from",
    "GET /containers/{name}/attach/ws": "container.attach",
    "GET /containers/{name}/export": "container.export",
    "GET /images/get": "image.save",
    "GET /images/{name:.+}/get": "image.save",
    "GET /swarm/stacks/{name}/values": "stack.read-values",
    "GET /swarm/unlockkey": "swarm.read-unlock-key",
    "POST /auth": "registry.login",
    "POST /build": "image.build",
    "POST /build/cancel": "builder.cancel",
    "POST /build/prune": "builder.prune",
    "POST /commit": "container.commit",
    "POST /configs/create": "config.create",
    "POST /configs/{id}/update": "config.update",
    "POST /containers/create": "container.create",
    "POST /containers/prune": "container.prune",
    "POST /containers/task/{id}/attach": "task.attach",
    "POST /containers/task/{id}/connect": "task.forward",
    "POST /containers/task/{id}/{what:exec}": "task.exec",
    "POST /containers/{name}/attach": "container.attach",
    "POST /containers/{name}/checkpoints": "container.checkpoint",
    "POST /containers/{name}/exec": "container.exec",
    "POST /containers/{name}/kill": "container.kill",
    "POST /containers/{name}/pause": "container.pause",
    "POST /containers/{name}/rename": "container.rename",
    "POST /containers/{name}/restart": "container.restart",
    "POST /containers/{name}/start": "container.start",
    "POST /containers/{name}/stop": "container.stop",
    "POST /containers/{name}/unpause": "container.unpause",
    "POST /containers/{name}/update": "container.update",
    "POST /debug/background-tasks/fail": "daemon.fail-task",
    "POST /debug/losses/remove": "daemon.remove-losses",
    "POST /debug/network-rekey": "swarm.rekey-networks",
    "POST /debug/rebalance": "swarm.rebalance",
    "POST /debug/root-ca": "swarm.read-root-ca",
    "POST /debug/rotate-root-ca": "swarm.rotate-root-ca",
    "POST /debug/self-test": "daemon.self-test",
    "POST /exec/task/{id}/{exec}/start": "task.start-exec",
    "POST /exec/{id}/start": "exec.start",
    "POST /grpc": "builder.connect",
    "POST /images/create": "image.pull",
    "POST /images/load": "image.load",
    "POST /images/prune": "image.prune",
    "POST /images/{name:.+}/push": "image.push",
    "POST /images/{name:.+}/tag": "image.tag",
    "POST /networks/create": "network.create",
    "POST /networks/prune": "network.prune",
    "POST /networks/{name}/connect": "network.connect",
    "POST /networks/{name}/disconnect": "network.disconnect",
    "POST /nodes/{id}/update": "node.update",
    "POST /plugins/create": "plugin.create",
    "POST /plugins/pull": "plugin.install",
    "POST /plugins/{name:.+}/disable": "plugin.disable",
    "POST /plugins/{name:.+}/enable": "plugin.enable",
    "POST /plugins/{name:.+}/push": "plugin.push",
    "POST /plugins/{name:.+}/set": "plugin.set",
    "POST /plugins/{name:.+}/upgrade": "plugin.upgrade",
    "POST /secrets/create": "secret.create",
    "POST /secrets/{id}/update": "secret.update",
    "POST /services/create": "service.create",
    "POST /services/{id}/promote": "service.promote",
    "POST /services/{id}/stop": "service.stop",
    "POST /services/{id}/start": "service.start",
    "POST /services/{id}/update": "service.update",
    "POST /swarm/access/{name}": "access.add",
    "POST /swarm/access/{name}/grants": "access.update",
    "POST /swarm/access/{name}/resume": "access.resume",
    "POST /swarm/alerts/receivers/{name}": "alerts.add-receiver",
    "POST /swarm/alerts/settings": "alerts.update",
    "POST /swarm/alerts/silences": "alerts.silence",
    "POST /swarm/alerts/test": "alerts.test",
    "POST /swarm/backup": "swarm.back-up",
    "POST /swarm/wireguard": "wireguard.update",
    "POST /swarm/http/ca": "http.read-ca",
    "POST /swarm/http/renew": "http.renew",
    "POST /swarm/http/settings": "http.update",
    "POST /swarm/init": "swarm.init",
    "POST /swarm/join": "swarm.join",
    "POST /swarm/leave": "swarm.leave",
    "POST /swarm/site": "site.update",
    "POST /swarm/site/backup": "site.backup",
    "POST /swarm/site/forget": "site.forget",
    "POST /swarm/site/restore": "site.restore",
    "POST /swarm/site/take-over": "site.take-over",
    "POST /swarm/stacks/{name}/lock": "stack.lock",
    "POST /swarm/stacks/{name}/result": "stack.finish",
    "POST /swarm/stacks/{name}/revisions": "stack.deploy",
    "POST /swarm/stacks/{name}/values": "stack.write-values",
    "POST /swarm/unlock": "swarm.unlock",
    "POST /swarm/update": "swarm.update",
    "POST /swarm/volumes/adopt": "volume.adopt",
    "POST /swarm/volumes/backup": "volume.backup",
    "POST /swarm/volumes/failover": "volume.failover",
    "POST /swarm/volumes/locations": "volume.locate",
    "POST /swarm/volumes/move": "volume.move",
    "POST /swarm/volumes/remove": "volume.remove",
    "POST /swarm/volumes/restore": "volume.restore",
    "POST /ui/keys": "ui.create-link",
    "POST /volumes/create": "volume.create",
    "POST /volumes/prune": "volume.prune",
    "PUT /containers/{name}/archive": "container.copy-to",
    "PUT /volumes/{name}": "volume.update",
}
"""For administrators, with the action that the audit log records."""

AUDITED_FOR_ADMINS: Final = {"GET /swarm": "swarm.read-join-tokens"}
"""Those of `READERS` whose response to an administrator has credentials."""
