"""Knowledge of specs among a swarm's members, during an upgrade from one release to the next.

A member that decodes a spec of a later release drops unknown fields without a word. A service would run without its
health check, and a follower's copy of the store would differ from the leader's. So each node reports its level, and
specs that need a higher level are kept from the node. Pure.
"""

from __future__ import annotations

from typing import Any, NamedTuple

import msgspec

from api.types.base import Levels, fields_of

LEVEL = 5
"""The level of this release. Releases without a reported level have level 0."""
OLDEST_RELEASE, OLDEST_LEVEL = "0.4.0", 5
"""The release before this one. No older node takes part in a swarm with this release (`manager.releasegate`)."""
JOBS_LEVEL = 1
"""The first level with jobs: a task's spec does not show that the task is a job's."""
IPV6_LEVEL = 1
"""The first level with IPv6 addresses of tasks' containers: a task's spec does not show them."""
LISTEN_ADDRESSES_LEVEL = 2
"""The first level whose nodes publish ports of mode host on the addresses that a task's labels name."""
NODE_NETWORKS_LEVEL = 2
"""The first level whose nodes make networks for their tasks."""
PEERS_LEVEL = 3
"""The first level whose nodes have the peer channel."""
HTTP_PROXY_LEVEL = 3
"""The first level whose nodes run the HTTP proxy and isolate its tasks, and whose managers have its tables."""
HTTP_PRIORITY_LEVEL = 4
"""The first level whose proxies choose among the services that have the same route."""
HTTP_OPTIONS_LEVEL = 4
"""The first level whose proxies serve routes with a policy, and several routes of a service, and write access logs."""
IDENTITY_LEVEL = 4
"""The first level whose nodes report the identities of volumes, adopt copies, and check backups."""
HISTORY_LEVEL = 4
"""The first level whose managers store the locks and revisions of stacks, and whose nodes look into directories."""
TIMELINE_LEVEL = 4
"""The first level whose nodes keep and search logs, and record the timeline and rates."""
SECRET_ENV_LEVEL = 4
"""The first level whose managers resolve secrets as variables."""
AUDIT_LEVEL = 4
"""The first level whose nodes write an audit log."""
ALERTS_LEVEL = 4
"""The first level whose managers store receivers of alerts, and send to them."""
WIREGUARD_LEVEL = 4
"""The first level whose nodes set up WireGuard."""
LOGS_LEVEL = 1
"""The first level whose nodes send their tasks' logs, and whose leaders gather them."""


class Need(NamedTuple):
    """The level needed by a spec, and the field behind this need."""

    level: int = 0
    field: str = ""


def need(spec: Any, path: str = "") -> Need:
    """The highest need in a spec, at any depth; `Need()` if every release knows the whole spec."""
    if isinstance(spec, (list, dict)):
        items = spec.values() if isinstance(spec, dict) else spec
        return max((need(item, path) for item in items if isinstance(item, msgspec.Struct)), default=Need())
    if not isinstance(spec, msgspec.Struct):
        return Need()
    levels: Levels = getattr(type(spec), "level", {})
    found = Need()
    for field in fields_of(type(spec)):
        value = getattr(spec, field.name)
        if not value and value is not False and not (value == 0 and field.default is None):
            continue
        name = f"{path}.{field.encode_name}" if path else field.encode_name
        level = max(levels.get(field.name, 0) if value != field.default else 0, levels.get(f"{field.name}={value}", 0))
        if levels and isinstance(value, list):  # options, each a list that begins with its name
            names = [option[0] for option in value if isinstance(option, list) and option]
            level = max([level, *(levels.get(f"{field.name}={option}", 0) for option in names)])
        found = max(found, Need(level, name) if level else Need(), need(value, name))
    return found
