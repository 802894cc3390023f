"""Where the two engines differ on purpose in generated sequences of a swarm: each entry with its reason.

A command that shows updates or tasks (`service ps`, `service inspect`) may differ while these differ in a listed way.
"""

import re
from dataclasses import replace
from typing import Any

from tests.differential.compare import Difference
from tests.differential.generator.known_differences import commands as single
from tests.differential.generator.known_differences import conditions
from tests.differential.generator.known_differences.conditions import (
    command_has,
    enclosing,
    on_values,
    same_without,
    values,
)
from tests.differential.generator.known_differences.entry import EXACT, Condition, KnownDifference
from tests.differential.generator.known_differences.refusals import TAKEN
from tests.differential.generator.swarm.known_differences import conditions as swarm
from tests.differential.generator.swarm.known_differences.conditional import AFTER_COMMANDS
from tests.differential.generator.swarm.known_differences.conditions import anywhere, of_service
from tests.differential.generator.swarm.shapes import GIVEN_UP, REPLACED, RUN, RUNS

_CODE = re.compile(r"rpc error: code = \w+ desc = ")
_INSPECTED = re.compile(r"^service inspect\.json/\d+")
"""An inspected service may differ as the stored one at the end."""
_SPREAD = "a spread over anything but labels changes nothing, and managers of an earlier release fail on it"
_ONCE = "a port on several addresses of the host counts once"
_INGRESS = "the ingress network is a /16"
_NOT_FOR_HOST_NETWORK = r"(?!.*(sharing network namespace|host's network namespace|Error response)).*"
KNOWN_DIFFERENCES: tuple[KnownDifference, ...] = (
    KnownDifference(
        r"service (create|update)\.err",
        "who mistypes a placeholder hears what is wrong with it",
        r".*cannot be expanded: .*",
        r".*expanding \w+ failed: .*",
        when=command_has("{{"),
    ),
    KnownDifference(
        r"service (create|update)\.err",
        "who mistypes the order of rollbacks hears of rollbacks",
        r".*unrecognized rollback order .*",
        r".*unrecognized update order .*",
        when=command_has("--rollback-order (?!st(op|art)-first)"),
    ),
    KnownDifference(
        r"service (create|update)\.err",
        "a place that can't be is refused at once; dockerd's nodes reject each task",
        r".*invalid mount target, must be an absolute path: .*",
        TAKEN,
        when=command_has(r"--mount\S* \S*target=[^/]"),
        ends=True,
    ),
    KnownDifference(
        r"service (create|update)\.err",
        "port 0 is refused at once; dockerd's swarm takes it",
        r".*EndpointSpec: TargetPort 0 is not a port number\s*",
        TAKEN,
        when=command_has(r"--publish\S* \S*(:|target=)0\b"),
        ends=True,
    ),
    KnownDifference(
        r"end\.json/containers/.*/HostConfig/NetworkMode",
        "the container is created on its first network",
        "'<swarm-id>'",
        "'bridge'",
        when=EXACT,
    ),
    KnownDifference(
        r"end\.json/containers/.*/HostConfig/MemoryReservation",
        "the kernel hears what a task reserves, too",
        r"\d+",
        "0",
        when=of_service("--reserve-memory|reservations"),
    ),
    KnownDifference(
        r"end\.json/containers/.*/DNSNames",
        "the managers tell a task's host name to the nodes: its container does not list it",
        r"\['[^']*', '<short-id>'\]",
        when=swarm.lacks_only_the_host_name,
    ),
    KnownDifference(
        r"end\.json/sees/.*/resolv/(nameserver|options)",
        "a resolver that listens on the host's loopback alone is reached by the engine",
        r"'127\.0\.0\.11'|'ndots:0'",
        r"\['8\.8\.8\.8', '8\.8\.4\.4'\]|\(absent\)",
        when=EXACT,
    ),
    KnownDifference(
        r"end\.json/sees/.*/dns/.*",
        "the name of a service is that of its virtual address alone, also where a task has the name as its host name",
        r"'(<[^. ]* on [^ ]*>)'",
        r"'(<[^. ]* on [^ ]*>) <[^ ]*\.[^ ]* on [^ ]*>'",
        when=same_without(r" <[^ ]*\.[^ ]* on [^ ]*>"),
    ),
    KnownDifference(
        r"end\.json/sees/.*/dns/.*",
        "a service's virtual address has its name before the first task runs",
        r"'<[^.]* on .*>'",
        "''",
        when=swarm.named_service_does_not_run,
    ),
    KnownDifference(
        r"end\.json/services/.*/Placement/Preferences(/\d)?",
        _SPREAD,
        dockerd=r".*'SpreadDescriptor': '(node\.role)?'.*",
        when=swarm.same_label_preferences,
    ),
    KnownDifference(
        r"service inspect\.out",
        _SPREAD,
        r"(?!.*Preferences:).*",
        r".*Preferences: +\[spread=(node\.role)?\]\n.*",
        when=conditions.same_lines_without(r"\s*(Preferences:.*|Placement:)"),
    ),
    KnownDifference(
        r"end\.json/tasks/[^/]*",
        "the history of a slot goes with the slot",
        r"\(absent\)",
        r"\[(?!.*'wanted': '(running|ready|complete)').*\]",
        when=of_service(r"service (scale|rollback|update .*--replicas )|stack deploy[\s\S]*stack deploy"),
    ),
    KnownDifference(
        r"end\.json/tasks/[^/]*",
        "the history of a slot goes with the slot, also where a job shall do less",
        r"\(absent\)",
        r"\[(?!.*'State': '(?!complete'))(?!.*'JobIteration': None).*\]",
        when=of_service("-job")
        & of_service(r"service (scale|rollback|update .*--replicas )|stack deploy[\s\S]*stack deploy"),
    ),
    KnownDifference(
        r"end\.json/services/.*/Endpoint/Spec/Mode",
        "an endpoint without addresses has no mode; dockerd says so only of new services",
        r"\(absent\)",
        "'(dnsrr|vip)'",
        when=Condition(lambda found: not enclosing(found, "Endpoint")[0].get("VirtualIPs")),
    ),
    KnownDifference(
        r"end\.json/services/.*/Endpoint/Spec/Mode",
        "an endpoint shows the present spec; dockerd keeps an old copy until it has to give addresses or ports",
        "'dnsrr'",
        "'vip'",
        when=of_service("dnsrr"),
    ),
    KnownDifference(
        r"end\.json/containers/.*/Config/Healthcheck", "an empty health check is none", r"\(absent\)", "{}", when=EXACT
    ),
    KnownDifference(r"end\.json/tasks/.*/ports/Ports", _ONCE, dockerd=r"\[({.*}), \1\]", when=swarm.listed_twice),
    KnownDifference(
        r"end\.json/waited",
        "a task that never had a node is forgotten with its version",
        r"\d+",
        r"[1-9]\d*",
        when=on_values(lambda found: int(found.shoald) < int(found.dockerd)),
    ),
    KnownDifference(
        r"service inspect\.json/.*/VirtualIPs/\d/Addr",
        "each swarm has subnets of its own",
        r"'10\.\d+\.\d+\.\d+/(16|24)'",
        r"'10\.\d+\.\d+\.\d+/24'",
        when=EXACT,
    ),
    KnownDifference(
        r"node ls\.out",
        "a node stays accepted when its labels change",
        r"\s*m1\s*",
        r"\s*",
        when=command_has("membership=accepted"),
    ),
    KnownDifference(
        r"end\.json/services/.*/update/(State|Message)",
        "an update that changes nothing in a task replaces none",
        "None",
        "'(update )?completed'",
        when=of_service("service (update|rollback)|stack deploy"),
    ),
    KnownDifference(
        r"end\.json/services/.*/update/(State|Message)",
        "an update of a service whose tasks have all given up is told, too",
        "'(update )?completed'|'(update )?paused.*'",
        "None",
        when=of_service("service (update|rollback)|stack deploy") & swarm.service_does_not_run,
    ),
    KnownDifference(
        r"end\.json/tasks/[^/]*",
        "an update that changes nothing in a task replaces none",
        r"\[{(?!.*}, {).*'wanted': 'running'}\]",
        r"\[{.*'State': 'shutdown'.*}, {.*'wanted': 'running'}\]",
        when=of_service("service (update|rollback)|stack deploy"),
    ),
    KnownDifference(
        r"end\.json/tasks/[^/]*",
        "an update that changes nothing in a task replaces none",
        rf"\[{REPLACED}, {RUNS}\]",
        rf"\[({REPLACED}, ){{2,}}{RUNS}\]",
        when=of_service("service (update|rollback)|stack deploy"),
    ),
    KnownDifference(
        r"end\.json/tasks/.*/Err",
        "the words are crun's",
        r".*OCI runtime create failed: .*",
        r".*OCI runtime create failed: runc .*",
        when=conditions.same_cause,
    ),
    KnownDifference(
        r"end\.json/tasks/.*/Err",
        "a task without its image tells why it could not be pulled",
        r".*No such image: \S+ \(.*",
        r".*No such image: [^ '\"]+['\"].*",
        when=same_without(r"(?<=\S) \(.*|[\x27\x22]"),
    ),
    KnownDifference(
        r"end\.json/tasks/.*/networks",
        "a task stays where it is when a port of the routing mesh goes",
        r"\[('ingress', )?'[^']*'\]",
        r"\[('ingress', )?'[^']*'\]",
        when=swarm.differ_in_ingress & of_service("--publish-(add|rm)|rollback|stack deploy"),
    ),
    KnownDifference(
        r"end\.json/tasks/.*/wanted",
        "no task waits for the end of another that never had a node; dockerd's does, for a minute",
        "'running'",
        "'ready'",
        when=swarm.task_has("State", "pending"),
    ),
    KnownDifference(
        r"end\.json/tasks/[^/]*",
        "the history of a job has an end, as that of any service; dockerd keeps all runs",
        rf"\[({RUN}, ){{4}}{RUN}\]",
        rf"\[({RUN}, ){{5,}}{RUN}\]",
        when=of_service("-job"),
    ),
    KnownDifference(
        r"end\.json/containers/.*/HostConfig/Mounts/\d/VolumeOptions/(Labels|DriverConfig)",
        "the volume has them: it is made before the container",
        r"\(absent\)",
        r"{.*}",
        when=of_service("volume-(label|driver)|stack deploy"),
    ),
    KnownDifference(
        r"end\.json/services/.*/(VirtualIPs|Networks/\d/Target)|end\.json/tasks/.*/networks",
        "a network that each node has for itself has neither addresses nor another identity than its name",
        r"\(absent\)|'(host|bridge)'|\[({.*}|'ingress')?\]",
        r"\[({.*}, )?{'NetworkID': '<id>'}\]|'<swarm-id>'|\[('ingress', )?'(host|bridge)'\]",
        when=of_service(r"--network(-add)? (host|bridge)\b"),
    ),
    KnownDifference(
        r"end\.json/sees/.*/routes/subnet/.*",
        "links of the host have names of their own",
        r"'dev (br-|shoal).*",
        r"'dev docker.*",
        when=same_without(r"dev \S+"),
    ),
    KnownDifference(
        r"end\.json/networks/[^/]*",
        "dockerd's node lists a removed network until it has left it",
        r"\(absent\)",
        r".*'Scope': 'swarm'.*",
        when=anywhere("(network|stack) rm") & swarm.network_is_unused,
    ),
    KnownDifference(
        r"end\.json/tasks/.*/code",
        "a task that never had a container has no exit code",
        "None",
        "0",
        when=swarm.task_has("State", "rejected|pending|shutdown|failed"),
    ),
    KnownDifference(
        r"end\.json/tasks/[^/]*",
        "a job gives up what has failed as often as its policy allows; dockerd begins it again without end",
        r"\[{'Err': '.*'JobIteration': {.*'State': 'failed'.*\]",
        r"\[{'Err': '.*'JobIteration': {.*'State': 'failed'.*\]",
        when=of_service("-job") & on_values(lambda found: len(values(found)[0]) < len(values(found)[1])),
    ),
    KnownDifference(
        r"end\.json/tasks/[^/]*",
        "a service that grows again begins its slots anew; dockerd keeps old tasks of a slot that has given up, and "
        "starts none there",
        rf"\[({GIVEN_UP}, )+{GIVEN_UP}\]",
        rf"\[({GIVEN_UP}, )*{GIVEN_UP}\]",
        when=of_service(r"service (scale|rollback|update .*--replicas )|stack deploy[\s\S]*stack deploy"),
    ),
    KnownDifference(
        r"end\.json/tasks/.*",
        "a service with a port of the routing mesh is on the swarm's networks, also if it names the host's; dockerd "
        "can't start it",
        _NOT_FOR_HOST_NETWORK,
        r".*container sharing network namespace with another container or host cannot be connected to any.*",
        when=of_service(r"--network(-add)? host\b"),
        ends=True,
    ),
    KnownDifference(
        r"end\.json/tasks/.*|(service|stack) ps\.out",
        "a service on the swarm's networks has sysctls of its own, also if it names the host's network; dockerd can't "
        "start it",
        _NOT_FOR_HOST_NETWORK,
        r'.*sysctl "net\..*" not allowed in host network namespace.*',
        when=of_service(r"--network(-add)? host\b") & of_service("--sysctl"),
        ends=True,
    ),
    KnownDifference(
        r"end\.json/tasks/.*/Err",
        "the next task of a slot that fails again and again says how often",
        r".*, \d+ times in .*",
        "None",
        when=swarm.task_has("wanted", "ready|running"),
    ),
    KnownDifference(
        r"end\.json/tasks/.*/Err",
        "an unhealthy container fails its task before it has ended",
        "'task: dockerexec: unhealthy container'",
        r"'task: non-zero exit \(\d+\): dockerexec: unhealthy container'",
        when=of_service("health"),
    ),
    KnownDifference(
        r"end\.json/tasks/.*/Err",
        "of two mistakes in a task each engine names another",
        r".*is not allowed in the host's network namespace.*",
        r"['\"].+",
        when=of_service(r"--network(-add)? host\b") & of_service("--sysctl"),
        ends=True,
    ),
    KnownDifference(
        r"service (create|update)\.err",
        "a number that no kernel takes is refused at once, not task by task",
        r".*OomScoreAdj -?\d+ must be between -1000 and 1000\s*",
        r"\s*",
        when=command_has(r"--oom-score-adj -?(100[1-9]|10[1-9]\d|1[1-9]\d\d|[2-9]\d{3})"),
        ends=True,
    ),
    KnownDifference(
        r"end\.json/tasks/.*/wanted",
        "nothing is wanted any more of an earlier run of a job",
        "'shutdown'",
        "'complete'",
        when=of_service("-job"),
    ),
    KnownDifference(
        r"service create\.err",
        "an isolation that there is not is refused; dockerd takes the default in its place",
        r".*ContainerSpec\.Isolation is not supported by this engine\s*",
        r"\s*",
        when=command_has("--isolation (?!default)"),
        ends=True,
    ),
    KnownDifference(
        r"stack deploy\.out",
        "the docker CLI takes a stack's services in any order: which ones come before a refused one is chance",
        r".*\(broken off\)",
        r".*\(broken off\)",
        when=conditions.same_lines_without(r"(Creating|Updating) service .*"),
        ends=True,
    ),
    KnownDifference(
        r"service logs\.err",
        "who asks for a log that can't be read hears so",
        r"\s*error from daemon in stream: .*configured logging driver does not support reading\s*",
        r"\s*",
        when=anywhere("--log-driver none|logging"),
        ends=True,
    ),
    KnownDifference(
        r"end\.json/containers/.*/HostConfig/Runtime", "a task has the default runtime", "''", "'runc'", when=EXACT
    ),
    KnownDifference(r"end\.json/networks/.*/Labels", "no labels are an empty map", "{}", "None", when=EXACT),
    KnownDifference(
        r"end\.json/containers/.*/HostConfig/Devices", "no devices are no devices", r"\[\]", "None", when=EXACT
    ),
    KnownDifference(r"end\.json/containers/.*/Networks/ingress/IPPrefixLen", _INGRESS, "16", "24", when=EXACT),
    KnownDifference(r"end\.json/sees/.*/routes/subnet/.*", _INGRESS, when=conditions.one_route_is_wider),
    KnownDifference(
        r"end\.json/services/.*/VirtualIPs/\d/Addr",
        _INGRESS,
        r"'<.* on ingress>/16'",
        when=same_without("/(16|24)"),
    ),
    KnownDifference(
        r"end\.json/sees/.*/hosts/<.* on ingress>",
        "a task that is on no other network knows its own name, too",
        "'.+'",
        r"\(absent\)",
        when=Condition(lambda found: not any(" on " in key and "ingress" not in key for key in found.path[-1][1])),
    ),
)
_PARTS = KnownDifference(
    ".*",
    "errors don't name the codes by which dockerd's parts talk to each other, and may begin with a capital or not",
    when=on_values(lambda found: found.shoald.lower() == found.dockerd.lower()),
)


def meant(found: Difference, sequence: str = "") -> KnownDifference | None:
    """The entry for a difference, if there is one. `sequence` has the commands so far, one on each line."""
    plain = replace(found, dockerd=_CODE.sub("", found.dockerd), commands=tuple(sequence.splitlines()))
    entries = (_PARTS, *KNOWN_DIFFERENCES, *AFTER_COMMANDS)
    stored = replace(plain, place=_INSPECTED.sub("end.json/services/(inspected)", plain.place))
    return next((entry for entry in entries if entry.covers(plain) or entry.covers(stored)), None) or _seen(plain)


def is_unlisted(task: dict[str, Any]) -> bool:
    """Whether a task is in dockerd's history alone: it waited for a node, or for room on its node, and its service has
    gone on without it."""
    waited = not task.get("NodeID") or task["Status"]["State"] in ("new", "pending")
    return waited and task["DesiredState"] == "shutdown"


def _seen(found: Difference) -> KnownDifference | None:
    """What containers of one host alone differ in is meant here, too."""
    return single.meant(found) if found.place.startswith(("end.json/containers/", "end.json/sees/")) else None
