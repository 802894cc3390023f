"""Where the two engines differ on purpose in generated sequences of a swarm: each entry with its reason."""

from __future__ import annotations

import re
from dataclasses import replace
from itertools import chain
from typing import Any

from tests.differential.compare import Difference
from tests.differential.generator.known_differences import commands as single
from tests.differential.generator.known_differences import conditions
from tests.differential.generator.known_differences.entry import KnownDifference
from tests.differential.generator.swarm.known_differences.conditional import WITHIN
from tests.differential.generator.swarm.shapes import GIVEN_UP, REPLACED, RUN, RUNS

_CODE = re.compile(r"rpc error: code = \w+ desc = ")
_INSPECTED = re.compile(r"^service inspect\.json/\d+")
"""An inspected service may differ as the stored one at the end."""
_SPREAD = "a spread over anything but labels changes nothing, and managers of an earlier release fail on it"
_ONCE = "a port on several addresses of the host counts once"
_INGRESS = "the ingress network is a /16"
KNOWN_DIFFERENCES: tuple[KnownDifference, ...] = (
    KnownDifference(
        r"service (create|update)\.err",
        "who mistypes a placeholder hears what is wrong with it",
        r".*can't be filled in: .*",
        r".*expanding \w+ failed: .*",
    ),
    KnownDifference(
        r"service (create|update)\.err",
        "who mistypes the order of rollbacks hears of rollbacks",
        r".*unrecognized rollback order .*",
        r".*unrecognized update order .*",
    ),
    KnownDifference(
        r"service (create|update)\.err",
        "a place that can't be is refused at once; dockerd's nodes reject each task",
        r".*invalid mount target, must be an absolute path: .*",
        ends=True,
    ),
    KnownDifference(
        r"service (create|update)\.err",
        "port 0 is refused at once; dockerd's swarm takes it",
        r".*EndpointSpec: TargetPort 0 is not a port number\s*",
        ends=True,
    ),
    KnownDifference(
        r"end\.json/containers/.*/HostConfig/NetworkMode",
        "the container is created on its first network",
        "'<swarm-id>'",
        "'bridge'",
    ),
    KnownDifference(
        r"end\.json/containers/.*/HostConfig/MemoryReservation",
        "the kernel hears what a task reserves, too",
        dockerd="0",
    ),
    KnownDifference(
        r"end\.json/containers/.*/DNSNames",
        "the managers tell a task's host name to the nodes: its container does not list it",
        r"\['[^']*', '<short-id>'\]",
    ),
    KnownDifference(
        r"end\.json/sees/.*/resolv/(nameserver|options)",
        "a resolver that listens on the host's loopback alone is reached by the engine",
        r"'127\.0\.0\.11'|'ndots:0'",
        r"\['8\.8\.8\.8', '8\.8\.4\.4'\]|\(absent\)",
    ),
    KnownDifference(
        r"end\.json/sees/.*/dns/.*",
        "the name of a service is that of its virtual address alone, also where a task has the name as its host name",
        r"'(<[^. ]* on [^ ]*>)'",
        r"'(<[^. ]* on [^ ]*>) <[^ ]*\.[^ ]* on [^ ]*>'",
    ),
    KnownDifference(
        r"end\.json/sees/.*/dns/.*",
        "a service's virtual address has its name before the first task runs",
        r"'<[^.]* on .*>'",
        "''",
    ),
    KnownDifference(
        r"end\.json/services/.*/Placement/Preferences(/\d)?",
        _SPREAD,
        dockerd=r".*'SpreadDescriptor': '(node\.role)?'.*",
    ),
    KnownDifference(
        r"service inspect\.out",
        _SPREAD,
        r"(?!.*Preferences:).*",
        r".*Preferences: +\[spread=(node\.role)?\]\n.*",
    ),
    KnownDifference(
        r"end\.json/tasks/.*",
        "the history of a slot goes with the slot",
        r"\(absent\)",
        r"(?!.*'wanted': '(running|ready|complete)').*",
    ),
    KnownDifference(
        r"end\.json/tasks/[^/]*",
        "the history of a slot goes with the slot, also where a job shall do less",
        r"\(absent\)",
        r"\[(?!.*'State': '(?!complete'))(?!.*'JobIteration': None).*\]",
    ),
    KnownDifference(
        r"end\.json/services/.*/Endpoint/Spec/Mode",
        "an endpoint without addresses has no mode; dockerd says so only of new services",
        r"\(absent\)",
        "'(dnsrr|vip)'",
    ),
    KnownDifference(
        r"end\.json/services/.*/Endpoint/Spec/Mode",
        "an endpoint shows the present spec; dockerd keeps an old copy until it has to give addresses or ports",
        "'dnsrr'",
        "'vip'",
    ),
    KnownDifference(
        r"end\.json/containers/.*/Config/Healthcheck", "an empty health check is none", r"\(absent\)", "{}"
    ),
    KnownDifference(r"end\.json/tasks/.*/ports/Ports", _ONCE, dockerd=r"\[({.*}), \1\]"),
    KnownDifference(
        r"end\.json/waited", "a task that never had a node is forgotten with its version", dockerd=r"[1-9]\d*"
    ),
    KnownDifference(r"service inspect\.json/.*/VirtualIPs/\d/Addr", "each swarm has subnets of its own"),
    KnownDifference(
        r"node ls\.out",
        "a node stays accepted when its labels change",
        r"\s*m1\s*",
        r"\s*",
    ),
    KnownDifference(
        r"end\.json/services/.*/update/(State|Message)",
        "an update that changes nothing in a task replaces none",
        "None",
        "'(update )?completed'",
    ),
    KnownDifference(
        r"end\.json/services/.*/update/(State|Message)",
        "an update of a service whose tasks have all given up is told, too",
        "'(update )?completed'|'(update )?paused.*'",
        "None",
    ),
    KnownDifference(
        r"end\.json/tasks/[^/]*",
        "an update that changes nothing in a task replaces none",
        r"\[{(?!.*}, {).*'wanted': 'running'}\]",
        r"\[{.*'State': 'shutdown'.*}, {.*'wanted': 'running'}\]",
    ),
    KnownDifference(
        r"end\.json/tasks/[^/]*",
        "an update that changes nothing in a task replaces none",
        rf"\[{REPLACED}, {RUNS}\]",
        rf"\[({REPLACED}, ){{2,}}{RUNS}\]",
    ),
    KnownDifference(
        r"end\.json/tasks/.*/Err",
        "the words are crun's",
        r".*OCI runtime create failed: .*",
        r".*OCI runtime create failed: runc .*",
    ),
    KnownDifference(
        r"end\.json/tasks/.*/Err",
        "a task without its image tells why it could not be pulled",
        r".*No such image: \S+ \(.*",
        r".*No such image: [^ '\"]+['\"].*",
    ),
    KnownDifference(
        r"end\.json/tasks/.*/networks",
        "a task stays where it is when a port of the routing mesh goes",
        r"\[('ingress', )?'[^']*'\]",
        r"\[('ingress', )?'[^']*'\]",
    ),
    KnownDifference(
        r"end\.json/tasks/.*/wanted",
        "no task waits for the end of another that never had a node; dockerd's does, for a minute",
        "'running'",
        "'ready'",
    ),
    KnownDifference(
        r"end\.json/tasks/[^/]*",
        "the history of a job has an end, as that of any service; dockerd keeps all runs",
        rf"\[({RUN}, ){{4}}{RUN}\]",
        rf"\[({RUN}, ){{5,}}{RUN}\]",
    ),
    KnownDifference(
        r"end\.json/containers/.*/HostConfig/Mounts/\d/VolumeOptions/(Labels|DriverConfig)",
        "the volume has them: it is made before the container",
        r"\(absent\)",
    ),
    KnownDifference(
        r"end\.json/services/.*/(VirtualIPs|Networks/\d/Target)|end\.json/tasks/.*/networks",
        "a network that each node has for itself has neither addresses nor another identity than its name",
        r"\(absent\)|'(host|bridge)'|\[({.*})?\]",
        r"\[({.*}, )?{'NetworkID': '<id>'}\]|'<swarm-id>'|\['(host|bridge)'\]",
    ),
    KnownDifference(
        r"end\.json/sees/.*/routes/subnet/.*",
        "links of the host have names of their own",
        r"'dev (br-|shoal).*",
        r"'dev docker.*",
    ),
    KnownDifference(
        r"end\.json/networks/[^/]*",
        "dockerd's node lists a removed network until it has left it",
        r"\(absent\)",
        r".*'Scope': 'swarm'.*",
    ),
    KnownDifference(r"end\.json/tasks/.*/code", "a task that never had a container has no exit code", "None", "0"),
    KnownDifference(
        r"end\.json/tasks/[^/]*",
        "a job gives up what has failed as often as its policy allows; dockerd begins it again without end",
        r"\[{'Err': '.*'JobIteration': {.*'State': 'failed'.*\]",
        r"\[{'Err': '.*'JobIteration': {.*'State': 'failed'.*\]",
    ),
    KnownDifference(
        r"end\.json/tasks/[^/]*",
        "a service that grows again begins its slots anew; dockerd keeps old tasks of a slot that has given up, and "
        "starts none there",
        rf"\[({GIVEN_UP}, )+{GIVEN_UP}\]",
        rf"\[({GIVEN_UP}, )*{GIVEN_UP}\]",
    ),
    KnownDifference(
        r"end\.json/tasks/.*",
        "a service with a port of the routing mesh is on the swarm's networks, also if it names the host's; dockerd "
        "can't start it",
        dockerd=r".*container sharing network namespace with another container or host cannot be connected to any.*",
        ends=True,
    ),
    KnownDifference(
        r"end\.json/tasks/.*|(service|stack) ps\.out",
        "a service on the swarm's networks has sysctls of its own, also if it names the host's network; dockerd can't "
        "start it",
        dockerd=r'.*sysctl "net\..*" not allowed in host network namespace.*',
        ends=True,
    ),
    KnownDifference(
        r"end\.json/tasks/.*/Err",
        "the next task of a slot that fails again and again says how often",
        r".*, \d+ times in .*",
        "None",
    ),
    KnownDifference(
        r"end\.json/tasks/.*/Err",
        "an unhealthy container fails its task before it has ended",
        "'task: dockerexec: unhealthy container'",
        r"'task: non-zero exit \(\d+\): dockerexec: unhealthy container'",
    ),
    KnownDifference(
        r"end\.json/tasks/.*/Err",
        "of two mistakes in a task each engine names another",
        r".*is not allowed in the host's network namespace.*",
        ends=True,
    ),
    KnownDifference(
        r"service (create|update)\.err",
        "a number that no kernel takes is refused at once, not task by task",
        r".*OomScoreAdj -?\d+ must be between -1000 and 1000\s*",
        r"\s*",
        ends=True,
    ),
    KnownDifference(
        r"end\.json/tasks/.*/wanted",
        "nothing is wanted any more of an earlier run of a job",
        "'shutdown'",
        "'complete'",
    ),
    KnownDifference(
        r"service create\.err",
        "an isolation that there is not is refused; dockerd takes the default in its place",
        r".*ContainerSpec\.Isolation is not supported by this engine\s*",
        r"\s*",
        ends=True,
    ),
    KnownDifference(
        r"stack deploy\.out",
        "the docker CLI takes a stack's services in any order: which ones come before a refused one is chance",
        r".*\(broken off\)",
        r".*\(broken off\)",
        ends=True,
    ),
    KnownDifference(
        r"service logs\.err",
        "who asks for a log that can't be read hears so",
        r"\s*error from daemon in stream: .*configured logging driver does not support reading\s*",
        r"\s*",
        ends=True,
    ),
    KnownDifference(r"end\.json/networks/.*/Labels", "no labels are an empty map", "{}", "None"),
    KnownDifference(r"end\.json/containers/.*/HostConfig/Devices", "no devices are no devices", r"\[\]", "None"),
    KnownDifference(r"end\.json/containers/.*/Networks/ingress/IPPrefixLen", _INGRESS, "16", "24"),
    KnownDifference(r"end\.json/sees/.*/routes/subnet/.*", _INGRESS, when=conditions.one_route_is_wider),
    KnownDifference(
        r"end\.json/services/.*/VirtualIPs/\d/Addr",
        _INGRESS,
        r"'<.* on ingress>/16'",
        when=conditions.same_without("/(16|24)"),
    ),
    KnownDifference(
        r"end\.json/sees/.*/hosts/<.* on ingress>",
        "a task that is on no other network knows its own name, too",
        dockerd=r"\(absent\)",
    ),
)
_PARTS = KnownDifference(".*", "errors don't name the codes by which dockerd's own parts talk to each other")


def meant(found: Difference, sequence: str = "") -> KnownDifference | None:
    """The entry for a difference, if there is one. `sequence` has all commands."""
    plain = replace(found, dockerd=_CODE.sub("", found.dockerd))
    if plain.shoald.lower() == plain.dockerd.lower():  # and releases begin the same errors with a capital, or not
        return _PARTS
    entries = chain(KNOWN_DIFFERENCES, *(entries for found_in, entries in WITHIN if re.search(found_in, sequence)))
    stored = replace(plain, place=_INSPECTED.sub("end.json/services/(inspected)", plain.place))
    return next((each for each in entries if each.covers(plain) or each.covers(stored)), None) or _seen(plain)


def unlisted(task: dict[str, Any]) -> bool:
    """Whether a task is in dockerd's history alone: it waited for a node, or for room on its node, and its service has
    gone on without it."""
    waited = not task.get("NodeID") or task["Status"]["State"] in ("new", "pending")
    return waited and task["DesiredState"] == "shutdown"


def _seen(found: Difference) -> KnownDifference | None:
    """What containers of one host alone differ in is meant here, too."""
    return single.meant(found) if found.place.startswith(("end.json/containers/", "end.json/sees/")) else None
