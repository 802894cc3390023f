"""The messages of `moby.buildkit.v1` for requests of buildx on /grpc. Fields that this program neither reads nor sets
are left out. Pure."""

from typing import Annotated

import msgspec

from api.wire.protobuf import Message


class Empty(Message):
    """An empty message, also used for messages whose fields are all ignored."""


class Timestamp(Message):
    seconds: Annotated[int, 1] = 0
    nanos: Annotated[int, 2] = 0

    @classmethod
    def of(cls, ns: int) -> Timestamp:
        return cls(seconds=ns // 1_000_000_000, nanos=ns % 1_000_000_000)


class Any(Message):
    type_url: Annotated[str, 1] = ""
    value: Annotated[bytes, 2] = b""


class Status(Message):
    """google.rpc.Status"""

    code: Annotated[int, 1] = 0
    message: Annotated[str, 2] = ""
    details: Annotated[list[Any], 3] = msgspec.field(default_factory=list)


# --- graphs, as far as they name the result of an earlier build ---


class Definition(Message):
    ops: Annotated[list[bytes], 1] = msgspec.field(default_factory=list)
    metadata: Annotated[dict[str, Empty], 2] = msgspec.field(default_factory=dict)


class Input(Message):
    digest: Annotated[str, 1] = ""


class Source(Message):
    identifier: Annotated[str, 1] = ""


class Op(Message):
    inputs: Annotated[list[Input], 1] = msgspec.field(default_factory=list)
    source: Annotated[Source | None, 3] = None


# --- Control ---


class Exporter(Message):
    type: Annotated[str, 1] = ""
    attributes: Annotated[dict[str, str], 2] = msgspec.field(default_factory=dict)


class CacheEntry(Message):
    type: Annotated[str, 1] = ""
    attributes: Annotated[dict[str, str], 2] = msgspec.field(default_factory=dict)


class CacheOptions(Message):
    exports: Annotated[list[CacheEntry], 4] = msgspec.field(default_factory=list)


class Policy(Message):
    """Which images, repositories and URLs a build may use."""

    rules: Annotated[list[Empty], 2] = msgspec.field(default_factory=list)


class ControlSolve(Message):
    """SolveRequest of Control."""

    ref: Annotated[str, 1] = ""
    definition: Annotated[Definition | None, 2] = None
    exporter: Annotated[str, 3] = ""
    """The first of `exporters` again; older clients send nothing else."""
    exporter_attributes: Annotated[dict[str, str], 4] = msgspec.field(default_factory=dict)
    session: Annotated[str, 5] = ""
    frontend: Annotated[str, 6] = ""
    options: Annotated[dict[str, str], 7] = msgspec.field(default_factory=dict)
    cache: Annotated[CacheOptions | None, 8] = None
    entitlements: Annotated[list[str], 9] = msgspec.field(default_factory=list)
    inputs: Annotated[dict[str, Definition], 10] = msgspec.field(default_factory=dict)
    internal: Annotated[bool, 11] = False
    policy: Annotated[Policy | None, 12] = None
    exporters: Annotated[list[Exporter], 13] = msgspec.field(default_factory=list)
    policy_session: Annotated[str, 15] = ""
    """The session on which buildx evaluates a `Dockerfile.rego`."""


class ControlSolved(Message):
    response: Annotated[dict[str, str], 1] = msgspec.field(default_factory=dict)


class StatusRequest(Message):
    ref: Annotated[str, 1] = ""


class Vertex(Message):
    digest: Annotated[str, 1] = ""
    inputs: Annotated[list[str], 2] = msgspec.field(default_factory=list)
    name: Annotated[str, 3] = ""
    cached: Annotated[bool, 4] = False
    started: Annotated[Timestamp | None, 5] = None
    completed: Annotated[Timestamp | None, 6] = None
    error: Annotated[str, 7] = ""


class VertexStatus(Message):
    id: Annotated[str, 1] = ""
    vertex: Annotated[str, 2] = ""
    name: Annotated[str, 3] = ""
    current: Annotated[int, 4] = 0
    total: Annotated[int, 5] = 0
    timestamp: Annotated[Timestamp | None, 6] = None
    started: Annotated[Timestamp | None, 7] = None
    completed: Annotated[Timestamp | None, 8] = None


class VertexLog(Message):
    vertex: Annotated[str, 1] = ""
    timestamp: Annotated[Timestamp | None, 2] = None
    stream: Annotated[int, 3] = 0
    msg: Annotated[bytes, 4] = b""


class SourceInfo(Message):
    filename: Annotated[str, 1] = ""
    data: Annotated[bytes, 2] = b""


class Position(Message):
    line: Annotated[int, 1] = 0
    character: Annotated[int, 2] = 0


class Range(Message):
    start: Annotated[Position | None, 1] = None
    end: Annotated[Position | None, 2] = None


class VertexWarning(Message):
    vertex: Annotated[str, 1] = ""
    level: Annotated[int, 2] = 0
    short: Annotated[bytes, 3] = b""
    detail: Annotated[list[bytes], 4] = msgspec.field(default_factory=list)
    url: Annotated[str, 5] = ""
    info: Annotated[SourceInfo | None, 6] = None
    ranges: Annotated[list[Range], 7] = msgspec.field(default_factory=list)


class StatusResponse(Message):
    vertexes: Annotated[list[Vertex], 1] = msgspec.field(default_factory=list)
    statuses: Annotated[list[VertexStatus], 2] = msgspec.field(default_factory=list)
    logs: Annotated[list[VertexLog], 3] = msgspec.field(default_factory=list)
    warnings: Annotated[list[VertexWarning], 4] = msgspec.field(default_factory=list)


class PlatformMessage(Message):
    architecture: Annotated[str, 1] = ""
    os: Annotated[str, 2] = ""
    variant: Annotated[str, 3] = ""


class BuildkitVersion(Message):
    package: Annotated[str, 1] = ""
    version: Annotated[str, 2] = ""
    revision: Annotated[str, 3] = ""


class WorkerRecord(Message):
    id: Annotated[str, 1] = ""
    labels: Annotated[dict[str, str], 2] = msgspec.field(default_factory=dict)
    platforms: Annotated[list[PlatformMessage], 3] = msgspec.field(default_factory=list)
    version: Annotated[BuildkitVersion | None, 5] = None


class Workers(Message):
    record: Annotated[list[WorkerRecord], 1] = msgspec.field(default_factory=list)


class Info(Message):
    version: Annotated[BuildkitVersion | None, 1] = None


class UsageRecord(Message):
    id: Annotated[str, 1] = ""
    mutable: Annotated[bool, 2] = False
    in_use: Annotated[bool, 3] = False
    size: Annotated[int, 4] = 0
    created_at: Annotated[Timestamp | None, 6] = None
    last_used_at: Annotated[Timestamp | None, 7] = None
    usage_count: Annotated[int, 8] = 0
    description: Annotated[str, 9] = ""
    record_type: Annotated[str, 10] = ""
    shared: Annotated[bool, 11] = False


class UsageRequest(Message):
    filter: Annotated[list[str], 1] = msgspec.field(default_factory=list)


class UsageResponse(Message):
    record: Annotated[list[UsageRecord], 1] = msgspec.field(default_factory=list)


class PruneRequest(Message):
    filter: Annotated[list[str], 1] = msgspec.field(default_factory=list)
    all: Annotated[bool, 2] = False
    keep_ns: Annotated[int, 3] = 0
    reserved_bytes: Annotated[int, 4] = 0
    most_bytes: Annotated[int, 5] = 0
    free_bytes: Annotated[int, 6] = 0


class HistoryRequest(Message):
    active_only: Annotated[bool, 1] = False
    ref: Annotated[str, 2] = ""
    early_exit: Annotated[bool, 3] = False
    limit: Annotated[int, 5] = 0


class HistoryRecord(Message):
    ref: Annotated[str, 1] = ""
    frontend: Annotated[str, 2] = ""
    options: Annotated[dict[str, str], 3] = msgspec.field(default_factory=dict)
    exporters: Annotated[list[Exporter], 4] = msgspec.field(default_factory=list)
    error: Annotated[Status | None, 5] = None
    created: Annotated[Timestamp | None, 6] = None
    completed: Annotated[Timestamp | None, 7] = None
    response: Annotated[dict[str, str], 9] = msgspec.field(default_factory=dict)
    pinned: Annotated[bool, 14] = False
    steps_cached: Annotated[int, 15] = 0
    steps: Annotated[int, 16] = 0
    steps_completed: Annotated[int, 17] = 0
    warnings: Annotated[int, 19] = 0


class HistoryEvent(Message):
    type: Annotated[int, 1] = 0
    record: Annotated[HistoryRecord | None, 2] = None


class HistoryUpdate(Message):
    ref: Annotated[str, 1] = ""
    pinned: Annotated[bool, 2] = False
    delete: Annotated[bool, 3] = False
    finalize: Annotated[bool, 4] = False


class BytesMessage(Message):
    data: Annotated[bytes, 1] = b""


# --- LLBBridge ---


class Capability(Message):
    id: Annotated[str, 1] = ""
    enabled: Annotated[bool, 2] = False


class Pong(Message):
    frontend: Annotated[list[Capability], 1] = msgspec.field(default_factory=list)
    graph: Annotated[list[Capability], 2] = msgspec.field(default_factory=list)
    workers: Annotated[list[WorkerRecord], 3] = msgspec.field(default_factory=list)


class BridgeSolve(Message):
    """SolveRequest of LLBBridge."""

    definition: Annotated[Definition | None, 1] = None
    frontend: Annotated[str, 2] = ""
    options: Annotated[dict[str, str], 3] = msgspec.field(default_factory=dict)
    inputs: Annotated[dict[str, Definition], 13] = msgspec.field(default_factory=dict)


class Ref(Message):
    id: Annotated[str, 1] = ""
    definition: Annotated[Definition | None, 2] = None


class Refs(Message):
    refs: Annotated[dict[str, Ref], 1] = msgspec.field(default_factory=dict)


class Result(Message):
    ref: Annotated[Ref | None, 3] = None
    refs: Annotated[Refs | None, 4] = None
    metadata: Annotated[dict[str, bytes], 10] = msgspec.field(default_factory=dict)


class BridgeSolved(Message):
    result: Annotated[Result | None, 3] = None


class ReturnRequest(Message):
    result: Annotated[Result | None, 1] = None
    error: Annotated[Status | None, 2] = None


class EvaluateRequest(Message):
    ref: Annotated[str, 1] = ""
