"""What is sent to other processes or stored: the list of formats. Add a new file format or engine table here.

RPC methods, operations of the leader and tables of the swarm's store are found by themselves.
"""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

from api import errors
from api.rpc import codes
from api.rpc import errors as rpc_errors
from api.rpc.methods import Method
from api.rules.wording import taskerrors
from api.types import (
    access,
    accesslog,
    audit,
    firewall,
    history,
    imagetransfer,
    logsearch,
    peers,
    readiness,
    remotecontainers,
    volumepeers,
)
from api.types.dataplane import Overlay, OverlayService
from api.types.objects import TaskState
from base import interpreter
from base.diskerrors import NO_SPACE
from ca import autolock, certificates, tls
from cli.commands import COMMANDS
from cli.host import backup
from cli.host.doctor.findings import Finding
from daemon.site import repository as site_repository
from daemon.site import state as site_state
from daemon.swarm import state
from daemon.ui import wire as ui
from manager import operations
from manager.cluster import raftkeys
from manager.store import memory, tables
from manager.store.transitions import Component
from raft.core.membership import Membership
from raft.storage import highwater, sqlite
from tests.wirenames import source
from worker.agent import storage as agent
from worker.engine.builder.steps import cachemounts
from worker.engine.containers import model as containers
from worker.engine.containers.lifecycle.execfiles import ExecRecord
from worker.engine.database import file, mirror, recovery, spool
from worker.engine.images import model as images
from worker.engine.logs import jsonfile
from worker.engine.logs.entries import LogLine
from worker.engine.logs.reader import Cursor
from worker.engine.networks import model as networks
from worker.engine.networks.overlay import esp
from worker.engine.networks.proxy import channel, client, main
from worker.engine.networks.proxy.table import Entry
from worker.engine.plugins import model as plugins
from worker.engine.runtime import frames, monitor, process, zygote_link
from worker.engine.syscalls import mountns
from worker.engine.volumes import model as volumes
from worker.engine.volumes import removals
from worker.volumes import copies

ENGINE_TABLES = {
    containers.TABLE: containers.ContainerRecord,
    images.IMAGES: images.ImageRecord,
    images.LAYERS: images.LayerRecord,
    images.REFERENCES: images.ReferenceRecord,
    images.HOLDS: images.HoldRecord,
    networks.NETWORKS: networks.NetworkRecord,
    networks.SANDBOXES: networks.SandboxRecord,
    networks.OVERLAYS: Overlay,
    networks.OVERLAY_SERVICES: OverlayService,
    plugins.TABLE: plugins.PluginRecord,
    volumes.TABLE: volumes.VolumeRecord,
    removals.TABLE: removals.Removed,
    agent._TASKS: agent.AssignedTask,
    agent._MANAGERS: agent._Managers,
    agent._RESTARTS: agent._Restarts,
}
FILES_AND_MESSAGES = {
    "access log page": accesslog.AccessPage,
    "access log query": accesslog.AccessQuery,
    "backup": backup.Backup,
    "build cache mount": cachemounts.CacheMountInfo,
    "container lookup": remotecontainers.ContainerLookup,
    "container match": remotecontainers.ContainerMatch,
    "site backup": site_state.SiteState,
    "doctor output": Finding,
    "esp keys": esp._File,
    "exec record": ExecRecord,
    "history page": history.HistoryPage,
    "history query": history.HistoryQuery,
    "image blob status": imagetransfer.BlobStatus,
    "image description": imagetransfer.ImageDescription,
    "image request": imagetransfer.ImageRequest,
    "audit batch": audit.AuditBatch,
    "audit query": audit.AuditQuery,
    "log cursor": Cursor,
    "log matches": logsearch.LogMatches,
    "log search": logsearch.LogSearch,
    "log line": LogLine,
    "node state": state.NodeState,
    "peer address": peers.PeerAddress,
    "peer data changes": readiness.TaskIds,
    "peer untouched data": readiness.ContainerIds,
    "peer failure": peers.PeerFailure,
    "peer firewall": firewall.FirewallRequest,
    "peer revocations": access.Revocations,
    "peer greeting": peers.PeerGreeting,
    "peer hello": peers.PeerHello,
    "raft key file": raftkeys._File,
    "raft keys": raftkeys._Key,
    "raft membership": Membership,
    "raft snapshot": sqlite.Snapshot,
    "raft state": sqlite._State,
    "record copies mark": mirror.MirrorPosition,
    "record copy": mirror._File,
    "records not written": spool._File,
    "records recovery": recovery.Recovery,
    "relay entry": Entry,
    "store component": Component,
    "store snapshot": memory.Snapshot,
    "store transaction": memory.Transaction,
    "ui request": ui.ApiRequest,
    "ui response": ui.Head,
    "vault": autolock._File,
    "volume copy": copies.Complete,
    "volume pass manifest": volumepeers.Manifest,
    "volume pass request": volumepeers.PassRequest,
    "volume pass result": volumepeers.PassResult,
    "volume pass rsync request": volumepeers.RsyncRequest,
    "volume query": volumepeers.Query,
    "volume query result": volumepeers.QueryResult,
}
CONSTANTS = {
    "backup magic": backup.MAGIC,
    "site backup magic": site_state.MAGIC,
    "site backup tag": site_repository.TAG,
    "certificate roles": (certificates.ROLES, certificates.ROLE_PREFIX, certificates.JOIN_PREFIX),
    "certificate names": (certificates.RENEW_UNIT, tls.MANAGER_NAME),
    "engine database own record": (file._OWN, file._SEQUENCE),
    "error code key": rpc_errors.CODE_KEY,
    "full disk in task errors": NO_SPACE,
    "ingress sandbox": networks.INGRESS_SANDBOX,
    "monitor command line": Path(
        interpreter.path_of(zygote_link.PROGRAM)
    ).name,  # a new daemon recognizes old monitors by it
    "monitor frame header": (frames.HEADER.format, frames.SIZE.format),
    "monitor pid files": mountns.MONITORS,
    "raft key wrapping": (raftkeys.PLAIN, raftkeys.LOCKED),
    "raft mark": (highwater.SUFFIX, highwater._FIELDS.format),
    "raft snapshot record": sqlite.SNAPSHOT,
    "recovery file": recovery._MIRROR_FILE,
    "recovery reasons": (recovery.DAMAGED, recovery.MISSING, recovery.EMPTY, recovery.OLDER),
    "volume copy files": (copies.DIRECTORY, copies.COMPLETE, copies.STANDBY),
    "volume peer services": (volumepeers.READ, volumepeers.QUERY),
    "task errors": (
        *(taskerrors.NON_ZERO_EXIT, taskerrors.UNHEALTHY_CONTAINER, taskerrors.NO_SUCH_IMAGE),
        *(taskerrors.LOST, taskerrors.OUT_OF_MEMORY, taskerrors.HOST_OUT_OF_MEMORY),
    ),
    "vault magic": (autolock.MARK, autolock.PREFIX),
}
FRAMES = {
    "stdin": frames.STDIN,
    "stdout": frames.STDOUT,
    "stderr": frames.STDERR,
    "attach": frames.ATTACH,
    "control": frames.CONTROL,
    "close stdin": frames.CLOSE_STDIN,
    "detach": frames.DETACH,
    "resize": frames.RESIZE,
    "start": frames.START,
    "ready": frames.READY,
    "failed": frames.FAILED,
    "ended": frames.ENDED,
    "started": frames.STARTED,
    "exit": frames.EXIT,
    "listening": frames.LISTENING,
    "create": frames.CREATE,
    "oom": frames.OOM,
}
DICT_PROTOCOLS = {
    "monitor": (monitor, jsonfile),
    "monitor client": (process,),
    "relay": (main, channel),
    "relay client": (client,),
}
TEXTS = (
    # One node looks for these in messages that another node, of any release, wrote.
    "No such image",
    "non-zero exit",
    "out of memory",
    "unhealthy",
    "waiting for service ",
    # The command line of monitors, and the files that they write.
    "zygote.py",
    "monitor.pid",
    "monitor.err",
)
FOREIGN_FILES = ("cli.host.dockerimport", "cli.host.doctor", "daemon.version")
"""Modules that only look at files of the kernel and of other programs."""


def rpc_methods() -> list[Method[Any, Any]]:
    return [value for module in source.modules() for value in vars(module).values() if isinstance(value, Method)]


def roots() -> dict[str, Any]:
    """The type of everything that is encoded, by a name that does not depend on Python names."""
    found: dict[str, Any] = dict(FILES_AND_MESSAGES)
    for method in rpc_methods():
        found[f"rpc {method.path} {method.shape.value} request"] = method._request.type
        found[f"rpc {method.path} {method.shape.value} response"] = method._response.type
    for name, kind in operations.BY_NAME.items():
        found[f"operation {name} request"] = kind
        found[f"operation {name} response"] = operations.OPERATIONS[kind]
    found |= {f"store table {name}": table.kind for name, table in tables.TABLES.items()}
    return found | {f"engine table {name}": kind for name, kind in ENGINE_TABLES.items()}


def names() -> Iterator[str]:
    """Lines for everything that is not a type."""
    for kind in errors.KINDS:
        status, details = rpc_errors.to_status(kind("message"))
        yield f"error {details}: {status.name}"
    for code, coded in codes.BY_CODE.items():
        yield from (f"error code {code}: {sentence}" for sentence in coded.SENTENCES)
    for schema in (sqlite._SCHEMA, file._CREATE):
        yield from (f"sql {' '.join(statement.split())}" for statement in schema.split(";") if statement.strip())
    for protocol, modules in DICT_PROTOCOLS.items():
        yield from (f"key of {protocol}: {key}" for module in modules for key in source.json_keys(module))
    yield from (f"task state {state.value}: {state.label}" for state in TaskState)
    yield from (f"constant {name}: {value!r}" for name, value in CONSTANTS.items())
    yield from (f"monitor frame {name}: {number}" for name, number in FRAMES.items())
    yield from (f"text {text!r}" for text in TEXTS if text in source.literals())
    yield from (f"command {name}" for name in COMMANDS)
    yield from (f"file {name}" for name in source.file_names(FOREIGN_FILES))
    yield from (f"name {name}" for name in source.own_names())
    yield from (f"route {route}" for route in source.routes())
