"""The swarm's settings where the user names none: Docker's. Pure."""

import msgspec

from api.types.swarm import (
    CAConfig,
    DispatcherConfig,
    ExternalCA,
    OrchestrationConfig,
    RaftConfig,
    SwarmSpec,
    TaskDefaults,
)
from base.clock import NS

HEARTBEAT_PERIOD_NS = 5 * NS
NODE_CERT_EXPIRY_NS = 90 * 24 * 3600 * NS
TASK_HISTORY = 5
SNAPSHOT_INTERVAL = 10_000
LOG_ENTRIES_FOR_SLOW_FOLLOWERS = 500
HEARTBEAT_TICK = 1
ELECTION_TICK = 3


def with_defaults(spec: SwarmSpec) -> SwarmSpec:
    """The spec with a default in every absent field (or 0, if 0 makes no sense). `TaskDefaults` has no effect in
    dockerd either, and is not kept."""
    limit = spec.orchestration.task_history_retention_limit
    raft = spec.raft
    return msgspec.structs.replace(
        spec,
        name=spec.name or "default",
        orchestration=OrchestrationConfig(task_history_retention_limit=TASK_HISTORY if limit is None else limit),
        raft=RaftConfig(
            snapshot_interval=raft.snapshot_interval or SNAPSHOT_INTERVAL,
            keep_old_snapshots=raft.keep_old_snapshots,
            log_entries_for_slow_followers=raft.log_entries_for_slow_followers or LOG_ENTRIES_FOR_SLOW_FOLLOWERS,
            heartbeat_tick=raft.heartbeat_tick or HEARTBEAT_TICK,
            election_tick=raft.election_tick or ELECTION_TICK,
        ),
        dispatcher=DispatcherConfig(heartbeat_period=spec.dispatcher.heartbeat_period or HEARTBEAT_PERIOD_NS),
        task_defaults=TaskDefaults(),
        ca_config=CAConfig(
            node_cert_expiry=spec.ca_config.node_cert_expiry or NODE_CERT_EXPIRY_NS,
            external_cas=_external_cas(spec.ca_config),
            signing_ca_cert=spec.ca_config.signing_ca_cert,
            force_rotate=spec.ca_config.force_rotate,
        ),
    )


def _external_cas(config: CAConfig) -> list[ExternalCA]:
    """Under the clients' name for the field; without a protocol, the only existing protocol."""
    other = config.external_ca
    authorities = [*config.external_cas, *(other if isinstance(other, list) else [other] if other is not None else [])]
    return [msgspec.structs.replace(authority, protocol=authority.protocol or "cfssl") for authority in authorities]
