"""The RPC methods between the nodes of a swarm, declared once for both ends.

Each method names the roles (certificate OU) of its callers; a server registers the method with exactly these roles.
"""

from typing import Final

from api.rpc.methods import Method, Shape
from api.types.alerts import DeliverRequest, DeliverResponse
from api.types.dispatch import (
    AssignmentsMessage,
    AssignmentsRequest,
    AttachRequest,
    AttachResponse,
    DetachRequest,
    DetachResponse,
    ForwardRequest,
    ForwardResponse,
    GetRootCARequest,
    GetRootCAResponse,
    HeartbeatRequest,
    HeartbeatResponse,
    IssueCertificateRequest,
    IssueCertificateResponse,
    RaftJoinRequest,
    RaftJoinResponse,
    RaftLeaveRequest,
    RaftLeaveResponse,
    SessionMessage,
    SessionRequest,
    UpdateTaskStatusRequest,
    UpdateTaskStatusResponse,
)
from api.types.imagetransfer import (
    ImageAccessRequest,
    ImageAck,
    ImageSources,
    NeededImages,
    NeededImagesRequest,
    WantedImage,
)
from api.types.logs import LogsMessage, LogsPublish, LogsTaken, LogsWanted
from api.types.peers import RelayRequest, RelayResponse
from api.types.tunnel import TunnelReceive, TunnelReceived, TunnelSend, TunnelSent
from api.types.volumeorders import VolumeReport, VolumeReported

WORKER: Final = "swarm-worker"
MANAGER: Final = "swarm-manager"
JOIN_WORKER: Final = "swarm-join-worker"
JOIN_MANAGER: Final = "swarm-join-manager"
RENEW: Final = "swarm-renew"
"""A node whose certificate expired while the node was off: may get a new certificate, and nothing else."""

NODES: Final = frozenset({WORKER, MANAGER})
"""Any node of the swarm: a manager runs an agent too."""
MANAGERS: Final = frozenset({MANAGER})
ANYONE: Final = frozenset({WORKER, MANAGER, JOIN_WORKER, JOIN_MANAGER, RENEW})
"""Nodes, former nodes for a time, and holders of a join token."""

DISPATCHER_SESSION: Final = Method("/shoal.Dispatcher/Session", SessionRequest, SessionMessage, Shape.SERVER_STREAM)
DISPATCHER_HEARTBEAT: Final = Method("/shoal.Dispatcher/Heartbeat", HeartbeatRequest, HeartbeatResponse, Shape.EXCHANGE)
DISPATCHER_UPDATE_STATUS: Final = Method(
    "/shoal.Dispatcher/UpdateTaskStatus", UpdateTaskStatusRequest, UpdateTaskStatusResponse, Shape.EXCHANGE
)
DISPATCHER_ASSIGNMENTS: Final = Method(
    "/shoal.Dispatcher/Assignments", AssignmentsRequest, AssignmentsMessage, Shape.SERVER_STREAM
)
DISPATCHER_ATTACH: Final = Method("/shoal.Dispatcher/Attach", AttachRequest, AttachResponse)
DISPATCHER_DETACH: Final = Method("/shoal.Dispatcher/Detach", DetachRequest, DetachResponse)

LOGS_SUBSCRIBE: Final = Method("/shoal.Logs/Subscribe", LogsWanted, LogsMessage, Shape.SERVER_STREAM)
LOGS_PUBLISH: Final = Method("/shoal.Logs/Publish", LogsPublish, LogsTaken, Shape.EXCHANGE)

TUNNEL_SEND: Final = Method("/shoal.Visits/Give", TunnelSend, TunnelSent, Shape.EXCHANGE)
TUNNEL_RECEIVE: Final = Method("/shoal.Visits/Take", TunnelReceive, TunnelReceived, Shape.EXCHANGE)
TUNNEL_RELAY: Final = Method("/shoal.Tunnels/Relay", RelayRequest, RelayResponse, Shape.SERVER_STREAM)

IMAGES_LOCATE: Final = Method("/shoal.Images/Locate", WantedImage, ImageSources)
IMAGES_ACCESS: Final = Method("/shoal.Images/CheckAccess", ImageAccessRequest, ImageAck)
IMAGES_NEEDED: Final = Method("/shoal.Images/Needed", NeededImagesRequest, NeededImages)
VOLUMES_REPORT: Final = Method("/shoal.Volumes/Report", VolumeReport, VolumeReported)

ALERTS_DELIVER: Final = Method("/shoal.Alerts/Deliver", DeliverRequest, DeliverResponse)

CA_GET_ROOT: Final = Method("/shoal.CA/GetRootCA", GetRootCARequest, GetRootCAResponse)
CA_ISSUE: Final = Method("/shoal.CA/IssueCertificate", IssueCertificateRequest, IssueCertificateResponse)

RAFT_JOIN: Final = Method("/shoal.RaftMembership/Join", RaftJoinRequest, RaftJoinResponse)
RAFT_LEAVE: Final = Method("/shoal.RaftMembership/Leave", RaftLeaveRequest, RaftLeaveResponse)

CONTROL_CALL: Final = Method("/shoal.Control/Call", ForwardRequest, ForwardResponse, Shape.EXCHANGE)
