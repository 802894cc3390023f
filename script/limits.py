"""Prints docs/reference/limits.md, the manual's page of limits and timeouts.

Each row names the constant that has its value.

Run it with the Python of .venv.
"""

import importlib
from collections.abc import Callable, Iterator
from typing import NamedTuple

from base.clock import NS

Format = Callable[[float], str]


def count(value: float) -> str:
    return f"{value:,}"


def seconds(value: float) -> str:
    if value == 3600:
        return "1 hour"
    # A unit is used from two of it on, so that a day reads "24 hours".
    for factor, unit in ((86400, "days"), (3600, "hours"), (60, "minutes")):
        if value >= 2 * factor and value % factor == 0:
            return f"{value / factor:,g} {unit}"
    return f"{value:g} s"


def nanoseconds(value: float) -> str:
    return seconds(value / NS)


def days(value: float) -> str:
    return seconds(value * 86400)


def size(value: float) -> str:
    for factor, unit in ((10**6, "MB"), (2**30, "GiB"), (2**20, "MiB"), (2**10, "KiB"), (10**3, "kB")):
        if value % factor == 0:
            return f"{value / factor:,g} {unit}"
    return f"{value:,} bytes"


class Limit(NamedTuple):
    what: str
    constant: str
    """With its module."""
    format: Format

    @property
    def value(self) -> str:
        module, _, name = self.constant.rpartition(".")
        return self.format(getattr(importlib.import_module(module), name))


SECTIONS: dict[str, list[Limit]] = {
    "Deployments": [
        Limit("a rollout, and each wait before it (`--timeout`)", "api.types.stacks.TIMEOUT_S", seconds),
        Limit("the wait for a node with room for a task", "api.rules.rollout.settling.UNSCHEDULABLE_S", seconds),
        Limit("failures of one replica that fail a new service", "api.rules.rollout.judge.FAILURES_MAX", count),
        Limit(
            "the time that a new task is watched (`update_config.monitor`)", "api.types.swarm.MONITOR_NS", nanoseconds
        ),
        Limit(
            "the longest extension of that time for a task that passed an early health check",
            "manager.spec.updatestatus.EARLY_MAX_NS",
            nanoseconds,
        ),
        Limit("the time that a changed worker is watched", "api.rules.rollout.crashes.WORKER_S", seconds),
        Limit(
            "how long a URL that worked may give a program's error once the new version has all traffic",
            "api.rules.rollout.pagestatus.ERROR_S",
            seconds,
        ),
        Limit(
            "how long it may give no connection, or a 502, 503 or 504",
            "api.rules.rollout.pagestatus.NO_CONNECTION_S",
            seconds,
        ),
        Limit(
            "the same for the probe of a `stop-first` task, while requests wait",
            "worker.exec.responses.ALONE_S",
            seconds,
        ),
        Limit(
            "how much of another service's `start_period` is added to these times",
            "api.rules.rollout.tolerance.OTHER_START_PERIOD_S",
            seconds,
        ),
        Limit(
            "tries in a row with a 500 that end these times, if nothing can still be starting",
            "api.rules.rollout.pagestatus.QUICK_TRIES",
            count,
        ),
        Limit("redirects that the check of a page follows", "base.http.pages.REDIRECTS_MAX", count),
        Limit("the wait for the old tasks behind an address", "api.rules.rollout.oldtasks.OLD_TASKS_S", seconds),
        Limit("how long a stack stays locked after its client was killed", "api.types.stacks.LOCK_S", seconds),
        Limit("the further time until the leader takes over", "daemon.takeover.loop.GRACE_S", seconds),
        Limit("deployments that the leader checks at a time", "daemon.takeover.loop.PROGRAMS_MAX", count),
        Limit("a node's search for a change of a starting task's data", "worker.exec.datachanges.SEARCH_S", seconds),
        Limit("revisions that a stack keeps", "manager.stacks.history.KEPT", count),
        Limit("the specs of one revision", "manager.stacks.history.REVISION_BYTES_MAX", size),
        Limit(
            "the total size of revisions, counted for each stack certificate and once for all other stacks",
            "manager.stacks.history.TOTAL_BYTES_MAX",
            size,
        ),
        Limit(
            "how long the history of a removed stack is kept", "manager.stacks.history.REMOVED_STACK_NS", nanoseconds
        ),
        Limit(
            "a project file or compressed directory that is copied to the nodes",
            "cli.swarm.deploy.translate.copies.SECRET_BYTES",
            size,
        ),
        Limit("such a directory, unpacked", "api.types.swarm.DIRECTORY_BYTES_MAX", size),
        Limit(
            "the untracked files of a copied directory whose loss a plan names",
            "cli.swarm.deploy.values.copies.UNTRACKED_MAX",
            str,
        ),
        Limit("a stored variable", "api.rules.stacks.values.VARIABLE_BYTES_MAX", size),
        Limit("an env file, or a file with credentials", "cli.swarm.common.userfiles.FILE_BYTES_MAX", size),
        Limit("levels of nesting in a Compose file", "cli.swarm.common.userfiles.DEPTH_MAX", count),
        Limit("its entries, with anchors and port ranges expanded", "cli.swarm.common.userfiles.ENTRIES_MAX", count),
        Limit("Compose's CPU time for reading it", "cli.swarm.common.compose.COMPOSE_CPU_S", seconds),
        Limit("a stored secret file", "api.rules.stacks.values.FILE_BYTES_LIMIT", size),
        Limit(
            "the stored values of a stack, with their earlier versions",
            "manager.stacks.values.versions.RECORD_BYTES_MAX",
            size,
        ),
    ],
    "Services": [
        Limit("characters in a service's name, with its stack", "manager.controlapi.validate.NAME_LENGTH_MAX", count),
        Limit("a service's spec", "manager.store.store.SPEC_BYTES_MAX", size),
        Limit("ports of a service in a Compose file", "cli.swarm.deploy.translate.service.PORTS_MAX", count),
        Limit("replicas of a service, or completions of a job", "manager.spec.capacity.REPLICAS_MAX", count),
        Limit("those of all services, with each `shoal.scale` at its most", "manager.spec.capacity.TASKS_MAX", count),
        Limit("their specs, counted once for each replica", "manager.spec.capacity.TASKS_BYTES_MAX", size),
        Limit("from the stop signal to SIGKILL (`stop_grace_period`)", "api.types.swarm.STOP_GRACE_NS", nanoseconds),
        Limit(
            "how long a task must have run to be restarted without a delay",
            "manager.spec.runtime.WORKED_NS",
            nanoseconds,
        ),
        Limit("the delay of other restarts (`restart_policy.delay`)", "api.types.swarm.RESTART_DELAY_NS", nanoseconds),
        Limit("directories in `shoal.assets`", "api.rules.labels.staticfiles.DIRECTORIES_MAX", count),
        Limit("the wait for the previous image (`shoal.assets`)", "worker.exec.assets.FETCH_S", seconds),
        Limit("the pause before a node asks again for one that has not arrived", "worker.exec.assets.RETRY_S", seconds),
        Limit("the files that a task gets from that image", "worker.engine.containers.assets.copying.BYTES_MAX", size),
        Limit("entries in its directories", "worker.engine.containers.assets.copying.ENTRIES_MAX", count),
        Limit("the longest `shoal.stop-delay`", "manager.labels.stopdelay.MAX_NS", nanoseconds),
        Limit(
            "the time that a task can hold up a drain (`shoal.drain-timeout`)",
            "manager.labels.availability.DEFAULT_TIMEOUT_NS",
            nanoseconds,
        ),
        Limit("the longest `shoal.drain-timeout`", "manager.labels.availability.TIMEOUT_MAX_NS", nanoseconds),
        Limit("load above the target before the autoscaler adds replicas", "manager.autoscaler.decide.GROW_S", seconds),
        Limit("load below the target before it removes replicas", "manager.autoscaler.decide.SHRINK_S", seconds),
        Limit("the delay after which a scheduled run counts as missed", "manager.cron.runs.LATE_NS", nanoseconds),
        Limit("replicas of a service whose home nodes are recorded", "manager.data.homes.SLOTS_MAX", count),
    ],
    "HTTPS": [
        Limit("host names of a service", "api.rules.labels.httplabels.HOSTS_MAX", count),
        Limit("routes of a service", "api.rules.labels.httplabels.ROUTES_MAX", count),
        Limit("path prefixes of a route", "api.rules.labels.httplabels.PATHS_MAX", count),
        Limit("subnets in `allow`", "api.rules.labels.httppolicy.SUBNETS_MAX", count),
        Limit("users in `basic-auth`", "api.rules.labels.httppolicy.USERS_MAX", count),
        Limit("the cost of a bcrypt hash", "api.rules.labels.httppolicy.BCRYPT_COST_MAX", count),
        Limit("a route's `header.NAME` values together", "api.rules.labels.httppolicy.HEADERS_BYTES_MAX", size),
        Limit("a maintenance page", "api.rules.labels.httppolicy.PAGE_BYTES_MAX", size),
        Limit("headers of a request or a response", "worker.engine.networks.httpproxy.config.HEADERS_MAX", count),
        Limit("a request's wait for a task", "api.types.httpproxy.WAIT_S", seconds),
        Limit(
            "the time after the loss of a route's last task in which requests wait",
            "api.types.httpproxy.HOLD_S",
            seconds,
        ),
        Limit("waiting requests of a route on a node", "worker.engine.networks.httpproxy.waiting.REQUESTS_MAX", count),
        Limit(
            "the wait for load balancers when a node shuts down",
            "worker.engine.networks.httpproxy.supervisor.NOTICE_S",
            seconds,
        ),
        Limit(
            "the time that open requests get after that", "worker.engine.networks.httpproxy.supervisor.DRAIN_S", seconds
        ),
        Limit(
            "the warning before a certificate in a secret expires",
            "manager.httpproxy.report.EXPIRY_WARNING_NS",
            nanoseconds,
        ),
    ],
    "Volumes and backups": [
        Limit("`shoal.backup.command`", "worker.volumes.backups.COMMAND_S", seconds),
        Limit("the wait of `shoal site backup` (`--timeout`)", "cli.swarm.site.command.BACKUP_TIMEOUT_S", seconds),
        Limit("the delay before a failed backup is retried", "manager.volumes.backups.RETRY_NS", nanoseconds),
        Limit(
            "the same for a default backup that has begun its local copy",
            "manager.volumes.defaultbackups.RETRY_NS",
            nanoseconds,
        ),
        Limit(
            "the delay before a failed check of a repository is retried",
            "manager.volumes.repositorychecks.CHECK_RETRY_NS",
            nanoseconds,
        ),
        Limit(
            "how long a volume's copy or backup may make no progress before it fails",
            "worker.volumes.watchdog.STALL_S",
            seconds,
        ),
        Limit("the interval at which a standby copy is read completely", "worker.volumes.replica.REREAD_S", seconds),
        Limit("from a missed heartbeat to the stop of a `shoal.exclusive` task", "api.types.lease.LEASE_S", seconds),
        Limit("from that stop to SIGKILL", "api.types.lease.STOP_GRACE_S", seconds),
    ],
    "Alerts": [
        Limit("receivers of a swarm", "manager.alerts.mutations.RECEIVERS_MAX", count),
        Limit("recipients of an email receiver", "manager.alerts.validate.RECIPIENTS_MAX", count),
        Limit("the wait for a webhook's response", "manager.alerts.senders.TIMEOUT_S", seconds),
        Limit("a message for Slack or ntfy", "manager.alerts.formats.CHAT_BYTES", size),
        Limit("the interval of reminders of an open fault", "manager.alerts.decide.REPEAT_NS", nanoseconds),
        Limit("retries of a failed delivery", "manager.alerts.loop.EXPIRY_NS", nanoseconds),
        Limit("silences of a swarm", "manager.alerts.mutations.SILENCES_MAX", count),
        Limit("the longest silence", "manager.alerts.validate.SILENCE_MAX_S", seconds),
    ],
    "History and logs": [
        Limit("the age of entries in the timeline", "daemon.features.history.database.KEPT_NS", nanoseconds),
        Limit("the interval of usage samples", "daemon.features.history.usage.SAMPLE_S", seconds),
        Limit("logs of removed tasks on a node", "worker.tasklogs.retention.LOGS_MAX", count),
        Limit("one such log, before compression", "worker.tasklogs.archive.LOG_BYTES_MAX", size),
        Limit("concurrent log searches on a node", "worker.tasklogs.search.SEARCHES_MAX", count),
        Limit("the CPU time of a log search", "worker.tasklogs.scan.CPU_S", seconds),
        Limit("a file of the audit log", "daemon.features.audit.files.FILE_BYTES", size),
    ],
    "Access": [
        Limit("a client certificate's lifetime (`--days`)", "api.types.access.DAYS", days),
        Limit("its longest lifetime", "manager.access.mutations.DAYS_MAX", days),
        Limit(
            "the time for which a manager without a leader accepts client certificates",
            "daemon.access.port.UNCONFIRMED_S",
            seconds,
        ),
        Limit("a login link of the web UI", "daemon.ui.sessions.KEY_S", seconds),
        Limit("an idle session of the web UI", "daemon.ui.sessions.IDLE_S", seconds),
        Limit("connections of all readers to a node", "api.server.access.limits.CONNECTIONS_MAX", count),
    ],
    "Nodes and managers": [
        Limit("each wait of `shoal node` (`--timeout`)", "cli.swarm.nodes.command.TIMEOUT_S", seconds),
        Limit(
            "the interval of a node's heartbeats (`--dispatcher-heartbeat`)",
            "manager.controlapi.defaults.HEARTBEAT_PERIOD_NS",
            nanoseconds,
        ),
        Limit(
            "a node certificate's lifetime (`--cert-expiry`)",
            "manager.controlapi.defaults.NODE_CERT_EXPIRY_NS",
            nanoseconds,
        ),
        Limit("connecting to a manager, including TLS", "api.rpc.client.CONNECT_S", seconds),
        Limit("finding a leader for a request", "manager.forward.LEADER_WAIT_S", seconds),
        Limit("the wait for a leader that is known but slow", "manager.forward.FORWARD_TIMEOUT_S", seconds),
        Limit("opening a node's session", "worker.agent.limits.SESSION_START_S", seconds),
        Limit("a node's call to a manager, such as a status report", "worker.agent.limits.CALL_S", seconds),
        Limit("issuing a node's certificate", "ca.client.ISSUE_S", seconds),
        Limit(
            "the wait for a silent registry before a task asks other nodes",
            "worker.distribution.taskimages.REGISTRY_S",
            seconds,
        ),
        Limit("an image transfer between nodes without data", "worker.distribution.client.SILENCE_S", seconds),
        Limit("layers of an image", "worker.engine.files.limits.LAYERS_MAX", count),
    ],
}


def page() -> Iterator[str]:
    yield "# Limits and timeouts\n"
    yield "<!-- Generated: .venv/bin/python script/limits.py >docs/reference/limits.md -->\n"
    yield "These values come from the source. Those that you can change name their flag, label or key."
    yield "[Not supported](differences.md#not-supported) lists missing features."
    yield "[Performance](../PERFORMANCE.md) has measured figures."
    for title, limits in SECTIONS.items():
        yield f"\n## {title}\n\n| what | limit or time |\n|---|---|"
        for limit in limits:
            yield f"| {limit.what} | {limit.value} |"


if __name__ == "__main__":
    print("\n".join(page()))
