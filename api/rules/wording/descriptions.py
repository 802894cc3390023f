"""Separates Shoal's own description of an error from whatever the error quotes. Pure.

An error text begins with Shoal's own clauses, and may go on to quote a program, the kernel or a spec. No pattern finds
every password in a quotation, so nothing is searched for passwords: a clause is shown only if it is listed here, and
the first unknown clause begins the quotation. This also covers stored texts, and those of older nodes. A new clause
that is missing here leaks nothing, and fails `tests/unit/api/test_own_words.py`, which finds it in the source.
"""

import errno
import os
import re
from collections.abc import Iterable
from functools import lru_cache
from http import HTTPStatus
from typing import Final

from api.rules.wording.logins import HIDDEN, without_logins
from api.types.auth import LOGIN_REFUSED
from api.types.objects import MISPLACED
from api.types.victims import HOST_OUT_OF_MEMORY

_PLACEHOLDERS: Final = {
    "{n}": r"-?\d+(?:\.\d+)?",
    "{span}": r"\d+ (?:s|min)",
    "{name}": r"[\w.-]*\w",
    "{names}": r"[\w.-]*\w(?:, [\w.-]*\w)*",
    "{image}": r"[\w.-]+(?::\d+(?=/))?[\w./-]*(?::[\w.-]+)?(?:@sha256:[0-9a-f]+)?",
    "{task}": r"[\w./-]+",
    "{path}": r"/[\w./-]*",
    "{place}": r"(?:volume [\w.-]*\w|directory /[\w./-]*)",
    "{url}": r"https?://[\w.-]+(?::\d+)?[\w./-]*",
    "{sockets}": r"(?:[\d.]+|\[[\da-f:]+\]):\d+(?:, (?:[\d.]+|\[[\da-f:]+\]):\d+)*",
    "{...}": r"[^:;]*",
}
"""They stand for values that readers see anyway. `{...}` is the rest of a clause, so it may only follow an opening that
no other program prints."""

_TASKS: Final = (
    "accepted|preparing|prepared|starting|started|finished|shutdown|created",
    "pending task scheduling|scheduler assigned task to node|scheduler confirmed task can run on preassigned node",
    "allocating addresses and ports|waiting to be scheduled|waiting to start|waiting for its node to accept it",
    "accepted by its node|pulling the image or creating the container",
    "waiting for the previous task to stop, or for the restart delay",
    "starting, or waiting for its first successful health check",
    "the program is starting|and has opened no port yet|and its health check still fails",
    "waiting for service {name}|which does not exist|which is stopped|which waits for {name}",
    "waiting for the node of another task that uses its volume|waiting for the {name} of its volume {...}",
    "waiting for task {name} to stop|waiting for container {name} of an unknown task to stop",
    "both publish ports on this node|both use the {name} {name}|both use the {name} {path}",
    "task|task {name}|non-zero exit ({n})|exit status {n}|dockerexec|unhealthy container|container is not running",
    "the previous task ended|a task ended early|its restart policy allows no further restart",
    "the container ended while the daemon was away|node left the swarm|No such container: {name}",
    "starting container failed|OCI runtime {name} failed|failed to initialize logging driver",
    "No such image: {image}|failed to fetch build {name} from other nodes|no manager responds",
    "error while mounting volume '{path}'|failed to mount local volume",
    "error resolving passed in network volume address|create {name}|volume name is too short, {...}",
    'invalid mount config for type "bind"|bind source path does not exist: {path} (on {name})',
    "secret {name}|config {name}|secret {name} not found|config {name} not found",
    "no manager has sent the secrets {...}|syslog-address",
    "unable to find user {name}|unable to find group {name}|no matching entries in {name} file",
    HOST_OUT_OF_MEMORY,
    MISPLACED,
)
_PLACEMENT: Final = (
    "no suitable node|{n} node not available for new tasks|{n} nodes not available for new tasks",
    "insufficient resources on {...}|scheduling constraints not satisfied on {...}|unsupported platform on {...}",
    "missing plugin on {...}|host-mode port already in use on {...}|max replicas per node limit exceed",
    "an older release, which does not know {...}|options of shoal.{...}",
    "no label with an address for the published port {...}|the label {name} keeps the task on node {...}",
    "the label {name}={name} keeps the task on node {...}",
    "no ingress network for its published ports|no port is left to publish for {...}",
    "one of its networks has no subnet|no space left on {n} node|no space left on {n} nodes",
    "its node is down|its node is drained|its node no longer meets the constraints|it is being moved",
    "the task keeps running if the node returns before it is replaced|its volumes are copied first",
    "fewer than {n} tasks {...}|its replacement has no node|its replacement failed",
    "its replacement is not running and healthy yet",
    "waiting for other members|fewer than {n} members would serve after a further stop",
    "shoal node reboot is about to stop member {n}|the member waits until that node returns or is removed",
    "has not been brought back by shoal site restore|was on a node that has left the swarm",
    "each member needs a node of its own|waiting for the start of replica {n}, which has the data",
    "no member serves, so none is known to have the present data",
    "update paused due to {...}|rollback paused due to {...}",
)
_VOLUMES: Final = (
    "node {name}|node {name} is down|node {name} has left the swarm|node {name} no longer takes tasks",
    "node {name} was down",
    "node {name} runs a release {...}|node {name} has a newer copy|node {name} may still run the task {...}",
    "node {name}, which has the volumes, {...}|node {name} has no complete copy of the volumes",
    "node {name} lacks {path}, which the service mounts|the standby copy on node {...}",
    "volume {names} does not exist on node {name}|volume {name} is {...}|volume {name} was {...}",
    "the volume is {...}|the volume was {...}|service {name} also uses volume {...}|service {name} has no label {name}",
    "{names}: service {name} would start there without its files in {path}",
    "it shares volume {name} with the replicas on node {name}",
    "it shares directory {path} with the replicas on node {name}",
    "the replicas share their data, so they need one node",
    "its data {path} of {name} is on node {name}",
    "its data {path} is on node {name}|its data {name} is on node {name}|which has left the swarm",
    "Copy the directory to another node, and run shoal deploy|{names}: it lacks the directory {path} of service {name}",
    "another replica has its data in volume {name} on {names}, and two writers can corrupt it",
    "{name} writes to {place}|{name} writes to {place} there|and shoal.exclusive allows no second writer",
    "For data per replica, put {...}|For a volume per replica, put {...}|To share it, {...}|After a rename, run {...}",
    "Move replica {n} to a node without a replica|add a node if there is none",
    "node {name} has another volume named {...}",
    "cannot move|the swarm has no other node|no other node is suitable|the volumes no longer have to move",
    "{names}: it runs an older release|{names}: it has left the swarm|{names}: it is down",
    "{names}: it does not meet the constraints of {...}|{names}: its availability is {...}",
    "{names}: it has another volume named {name}|{names}: it has not set aside an old copy of {...}",
    "{name} moves first|the last {name} did not finish|old copy, kept until you remove it",
    "old copy, kept until {name} {n}:{n} UTC|other data of {names}, not in use|release 0.2.0 made {...}",
    "the copy of {names} on node {...}|the two nodes have different userns-remap ranges{...}",
    "the source did not measure its volumes {...}|container {name} on node {name} uses the volume. Stop it",
    "secret {name} with the backup credentials does not exist|failed to open backup repository",
    "line {n} of the backup credentials is not NAME=value with one of these names",
    "failed to open backup repository {path}|backup directory {path} does not exist on node {name}",
    "restic {name} failed|restic did not report a snapshot|restic stored {n} of {n} files",
    "{name} is not installed on node {name} (apt install {name})",
    "{name} is not installed on node {name} (sudo apt install {name})|{name} uses the repository",
    "the backup command did not finish in {n} s|the backup command exited with code {n}",
    "no task is running in which the backup command could run|the bind mount's source {path} {...}",
    "the snapshot has no files, so no older one was removed|old snapshots are removed with a later backup",
    "waiting for shoal site restore to bring back its data|a rehearsal runs no schedules",
    "a rehearsal does not write to volumes on shared storage|another swarm has taken the site over",
    "a rehearsal cannot block outbound traffic on the host's network",
    "a rehearsal orders no certificates|the site has no backup|shoal site set turns it on",
    "the site's repository is missing|the site's repository is not the repository of the earlier backups",
    "the backup did not finish in {n} s|the key does not open the backup's state",
    "the repository is damaged|restic {name} made no progress for {n} s",
    "{name} was killed|node {name} may be out of memory",
    "snapshot {name} was made, but old ones were not removed|the last check of the repository failed, {...}",
)
_HTTP: Final = (
    "the service is stopped",
    "the label {name} is set|no task is running and healthy|no task accepts connections to port {...}",
    "port {n} refuses the HTTP proxy's connections|the program listens on no port yet",
    "the program listens on {sockets}|Let it listen on {sockets}|Check the label shoal.http.port",
    "Check the label shoal.http.route.{name}.port|the program does not listen on {sockets} yet",
    "shoal.http.{name}|there is no service {name} with a route|no task of {name} is running and healthy",
    "no ACME directory is set|the CA's terms of service are not accepted|secret {name} does not exist",
    "cannot use secret {name}|line {n} is not NAME=value {...}|the order is invalid|lego|lego is not installed",
    "the CA offers no HTTP-01 challenge for this name|lego did not finish within {n} s|Its last message",
    "lego needs a contact address: shoal http set --acme-email ADDRESS",
    "the CA has issued a certificate for another name",
    "the new certificate is due for renewal already: check the leader's clock|cannot use the CA's response",
    "the CA is still processing the order|{name} is a label of its containers",
    "cannot reach {url}|unexpected response from {url}|HTTP {n}",
    "its release has no HTTP proxy{...}|its release does not serve the routes of {...}",
    "its release lacks the setting {name}|upgrade it",
)
_DEPLOYMENTS: Final = (
    "the leader could not run the check of revision {n}|the leader could not check revision {n} in time",
    "killed by signal {n}|ModuleNotFoundError|ImportError|MemoryError|No module named '{name}'",
    "the deployment of {name} failed|{name}: failed, rolled back|{name}: rolled back|{name}: its last output",
    "{url} worked before it, and {n} s after it|port {n}/{name} worked before it, and {n} s after it",
    "{url} is still broken|port {n}/{name} is still broken",
    "failed|rolled back|rolling back|update paused|its rollback failed too|{n}/{n} running|{n}/{n} completed",
    "it gets no traffic, because {url} gives {...}|it gets no traffic, because port {n} gives {...}",
    "accepts connections|refuses connections|If that is intended, pass --allow-broken-addresses",
    "{name} was restored, apart from jobs and data|the rest of {name} was restored, apart from jobs and data",
    "{name} was restored, apart from data|the rest of {name} was restored, apart from data",
    "{name}: has run again with the earlier values|the run of {names} with the earlier values has failed",
    "{name}: was not restored, because it is still starting|have the new version: {names}|not deployed: {names}",
    "{name}: is left running, because it may be changing its data|To go back, run shoal rollback {name}",
    "{name}: a task of the new version has crashed|the addresses of {name} work",
    "If the version only needs longer to warm up, give its health check a start_period",
    "{name} is still down at {url}|{name} is still down at port {n}/{name}|{url}|port {n}/{name}",
    "as before this deployment|Its other addresses work",
    "Not rolled back: {names}|because it may be changing its data|because it is still starting",
    "because it has writable data and another image, which may have upgraded the files",
    "because its failure_action is pause|because its failure_action is continue|because its update has not ended",
    "{name}: was not restored|because none of its tasks has failed|because its restoration has failed",
    "{url} replaces a name that worked, and {n} s after the deployment|{name}: no replica of the new version has run",
    *(f"{status.value} {status.phrase}" for status in HTTPStatus),
    *(f"{{url}} gives {status.value} {status.phrase}" for status in HTTPStatus if status.value >= 500),
)
"""These are in the record of a failed revision."""
_NODES: Final = (
    "WARNING|No {name} limit support|No cpu cfs {name} support|No cpu shares support|No cpuset support",
    "containers can use up the memory and process IDs of this host|host-reserve {...}|containers already use {...}",
    "internal error|see the node's log|see the log of node {name}",
    "background task {task} has failed once|background task {task} has failed {n} times",
    "background task {task} has made no progress for {n} s|background task {task} cannot process {name}",
    "no space left on {path}|disk error on {path}|the disk of {path} is read-only",
    "it is down|it runs an older release|it did not respond within {n} s",
    "no response from {names}|firewalls must allow UDP port {...}|the kernel has no WireGuard|wg {name} failed",
    "the host's address {...}|the host's route to {...}|UDP port {n} is in use|choose another with shoal {...}",
    "WireGuard's subnet {...}|the host would lose its connection with {...}",
    "the program wg is missing|install wireguard-tools",
    "the manager stopped|the manager waits for its disk",
    "Running Swarm with {n} managers, which tolerate no more failures than {n}.",
    "Running Swarm in a two-manager configuration|If one is lost, the swarm loses its quorum",
    "use one manager, or three.",
)
_ENDINGS: Final = (
    "restarted {n} times in {span}|{n} times in {span}|it stops within {span}|the wait ends in {span}",
    "it has no backup|the last backup is {span} old|there is no copy yet|the standby copy is {span} old",
    "waiting for the previous task to stop, or for the restart delay|see shoal volume ls",
)
"""Own clauses that may also follow a quotation. They have no names, which could match a part of it."""
_LOOPS: Final = (
    "ended|fails to start|never passes its health check|cannot pull its image {image}",
    "exits with code {n} immediately|runs out of memory immediately|becomes unhealthy immediately",
    "exits with code {n} after {span}|runs out of memory after {span}|becomes unhealthy after {span}",
    "is killed immediately because its node is out of memory|is killed after {span} because its node is out of memory",
)

_CAUSES: Final = (
    "out of memory",
    "executable file not found",
    "not found",
    LOGIN_REFUSED,
    "manifest unknown",
    "no matching manifest",
    "toomanyrequests",
    "unauthorized",
    "is already allocated",
    "no available IPv4 addresses",
    "no such host",
    "name or service not known",
    "certificate verify failed",
    "did not respond",
    "there is no repository",
    "wrong password or no key found",
    "repository is already locked",
    "unable to start the sftp session",
    "rateLimited",
    "NXDOMAIN",
    "cannot be expanded",
    *(os.strerror(number).lower() for number in sorted(errno.errorcode)),
)
"""Fixed phrases that are reported if a quotation has them. The result has the phrase from this list, and nothing of the
quotation itself."""

OWN_CHECKS: Final = frozenset(
    "inodes volume-disk mount memory forwarding conntrack open-files clock clock-drift no-leader alerts heartbeat "  # noqa: SIM905
    "unprotected-data client-certificate deployment-failed deployment-abandoned deployment-incomplete "
    "split node-down flapping clone raft-log node-certificate disk mtu low-mtu label port address no-route site-down "
    "http-errors update-stalled run-overdue no-success schedule volume-left volume-shared volume-lost volume-home "
    "pids cpu slow-disk no-backup deployment old-release service-down two-writers volume-changed rare-errors".split()
)
"""The checks of `manager/spec/checks.py` whose reasons never quote an error."""
QUOTING_CHECKS: Final = frozenset(
    "log-receiver registry-login host daemon overlay proxy route certificate unprocessable update crash-loop "  # noqa: SIM905
    "missing-tasks run-failed eviction volume-move standby old-copy backup backup-check site-backup backup-lock "
    "volume-notice deployment-unchecked".split()
)
"""All others. The checks of later releases count as such too."""
_OTHER_REASONS: Final = (
    "probes over VXLAN get no response, {...}|no node meets its constraints|it may have writes that the current {...}",
    "the service does not use it|{name} was removed|{name} was removed from the swarm|{name} was scaled to 0",
)


def _regex_for_any_of(groups: Iterable[str]) -> str:
    """The longest clause first, because a shorter one may be its beginning."""
    clauses = sorted((clause for group in groups for clause in group.split("|")), key=len, reverse=True)
    pattern = "|".join(map(re.escape, clauses))
    for placeholder, value in _PLACEHOLDERS.items():
        pattern = pattern.replace(re.escape(placeholder), value)
    return f"(?:{pattern})"


_SEPARATOR: Final = r"\)?(?:: |; | / |, but |, |\. | \(|\Z)"


@lru_cache(maxsize=1)
def _compile_patterns() -> tuple[re.Pattern[str], re.Pattern[str]]:
    """Compiled at first use, which keeps it out of the start of every command."""
    own = _regex_for_any_of(
        (*_TASKS, *_PLACEMENT, *_VOLUMES, *_HTTP, *_DEPLOYMENTS, *_NODES, *_ENDINGS, *_LOOPS, *_OTHER_REASONS)
    )
    return re.compile(own + _SEPARATOR, re.ASCII), re.compile(rf"(?:; {_regex_for_any_of(_ENDINGS)})+\Z", re.ASCII)


@lru_cache(maxsize=1024)
def hide_quotation(error: str) -> str:
    """The error with `<hidden>` and its known causes in place of its quotation."""
    own_clause, own_ending = _compile_patterns()
    position = 0
    while position < len(error) and (clause := own_clause.match(error, position)):
        position = clause.end()
    rest = error[position:]
    if not rest or rest in _CAUSES:
        return error
    ending = own_ending.search(rest)
    quotation = rest[: ending.start()] if ending else rest
    shown = error[:position] + _summarize_quotation(quotation)
    # The quotation may have had the end of a parenthesis.
    shown += ")" * (shown.count("(") - shown.count(")"))
    return shown + (ending[0] if ending else "")


def _summarize_quotation(quotation: str) -> str:
    lower = quotation.lower()
    known_causes = [cause for cause in dict.fromkeys(_CAUSES) if cause.lower() in lower]
    causes = [cause for cause in known_causes if not any(cause != other and cause in other for other in known_causes)]
    return f"{HIDDEN} ({', '.join(causes)})" if causes else HIDDEN


def problem_reason(key: str, reason: str) -> str:
    """The description in the reason of the problem with this key."""
    return without_logins(reason) if key.partition("/")[0] in OWN_CHECKS else hide_quotation(reason)
