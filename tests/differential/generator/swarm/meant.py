"""Where the two engines differ on purpose in generated sequences of a swarm: each entry with its reason."""

from __future__ import annotations

import re
from dataclasses import replace
from itertools import chain
from typing import Any

from tests.differential.compare import Difference
from tests.differential.generator import meant as single
from tests.differential.generator.entry import Meant

_CODE = re.compile(r"rpc error: code = \w+ desc = ")
_INSPECTED = re.compile(r"^service inspect\.json/\d+")
"""An inspected service may differ as the stored one at the end."""
_SPREAD = "a spread over anything but labels changes nothing, and managers of an earlier release fail on it"
_ONCE = "a port on several addresses of the host counts once"
_INGRESS = "the ingress network is a /16"
_GIVEN_UP = r"{'Err': (?!None)[^{}]*(?:{}[^{}]*)?'State': '(?:failed|rejected)'[^{}]*(?:{}[^{}]*)?'wanted': 'shutdown'}"
_RUN = r"{[^{}]*'JobIteration': {[^{}]*}[^{}]*(?:{}[^{}]*)?}"
_ENDED = r"{'Err': None[^{}]*'State': 'complete'[^{}]*(?:{}[^{}]*)?}"
_REPLACED = r"{'Err': None[^{}]*'State': 'shutdown'[^{}]*{}[^{}]*'wanted': 'shutdown'}"
_RUNS = r"{'Err': None[^{}]*{}[^{}]*'wanted': 'running'}"
MEANT: tuple[Meant, ...] = (
    Meant(
        r"service (create|update)\.err",
        "who mistypes a placeholder hears what is wrong with it",
        r".*can't be filled in: .*",
        r".*expanding \w+ failed: .*",
    ),
    Meant(
        r"service (create|update)\.err",
        "who mistypes the order of rollbacks hears of rollbacks",
        r".*unrecognized rollback order .*",
        r".*unrecognized update order .*",
    ),
    Meant(
        r"service (create|update)\.err",
        "a place that can't be is refused at once; dockerd's nodes reject each task",
        r".*invalid mount target, must be an absolute path: .*",
        ends=True,
    ),
    Meant(
        r"service (create|update)\.err",
        "port 0 is refused at once; dockerd's swarm takes it",
        r".*EndpointSpec: TargetPort 0 is not a port number\s*",
        ends=True,
    ),
    Meant(
        r"end\.json/containers/.*/HostConfig/NetworkMode",
        "the container is created on its first network",
        "'<swarm-id>'",
        "'bridge'",
    ),
    Meant(
        r"end\.json/containers/.*/HostConfig/MemoryReservation",
        "the kernel hears what a task reserves, too",
        dockerd="0",
    ),
    Meant(
        r"end\.json/containers/.*/DNSNames",
        "the managers tell a task's host name to the nodes: its container does not list it",
        r"\['[^']*', '<short-id>'\]",
    ),
    Meant(
        r"end\.json/sees/.*/resolv/(nameserver|options)",
        "a resolver that listens on the host's loopback alone is reached by the engine",
        r"'127\.0\.0\.11'|'ndots:0'",
        r"\['8\.8\.8\.8', '8\.8\.4\.4'\]|\(absent\)",
    ),
    Meant(
        r"end\.json/sees/.*/dns/.*",
        "the name of a service is that of its virtual address alone, also where a task has the name as its host name",
        r"'(<[^. ]* on [^ ]*>)'",
        r"'(<[^. ]* on [^ ]*>) <[^ ]*\.[^ ]* on [^ ]*>'",
    ),
    Meant(
        r"end\.json/sees/.*/dns/.*",
        "a service's virtual address has its name before the first task runs",
        r"'<[^.]* on .*>'",
        "''",
    ),
    Meant(
        r"end\.json/services/.*/Placement/Preferences(/\d)?",
        _SPREAD,
        dockerd=r".*'SpreadDescriptor': '(node\.role)?'.*",
    ),
    Meant(
        r"service inspect\.out",
        _SPREAD,
        r"(?!.*Preferences:).*",
        r".*Preferences: +\[spread=(node\.role)?\]\n.*",
    ),
    Meant(
        r"end\.json/tasks/.*",
        "the history of a slot goes with the slot",
        r"\(absent\)",
        r"(?!.*'wanted': '(running|ready|complete)').*",
    ),
    Meant(
        r"end\.json/tasks/[^/]*",
        "the history of a slot goes with the slot, also where a job shall do less",
        r"\(absent\)",
        r"\[(?!.*'State': '(?!complete'))(?!.*'JobIteration': None).*\]",
    ),
    Meant(
        r"end\.json/services/.*/Endpoint/Spec/Mode",
        "an endpoint without addresses has no mode; dockerd says so only of new services",
        r"\(absent\)",
        "'(dnsrr|vip)'",
    ),
    Meant(
        r"end\.json/services/.*/Endpoint/Spec/Mode",
        "an endpoint shows the present spec; dockerd keeps an old copy until it has to give addresses or ports",
        "'dnsrr'",
        "'vip'",
    ),
    Meant(r"end\.json/containers/.*/Config/Healthcheck", "an empty health check is none", r"\(absent\)", "{}"),
    Meant(r"end\.json/tasks/.*/ports/Ports", _ONCE, dockerd=r"\[({.*}), \1\]"),
    Meant(r"end\.json/waited", "a task that never had a node is forgotten with its version", dockerd=r"[1-9]\d*"),
    Meant(r"service inspect\.json/.*/VirtualIPs/\d/Addr", "each swarm has subnets of its own"),
    Meant(
        r"node ls\.out",
        "a node stays accepted when its labels change",
        r"\s*m1\s*",
        r"\s*",
    ),
    Meant(
        r"end\.json/services/.*/update/(State|Message)",
        "an update that changes nothing in a task replaces none",
        "None",
        "'(update )?completed'",
    ),
    Meant(
        r"end\.json/services/.*/update/(State|Message)",
        "an update of a service whose tasks have all given up is told, too",
        "'(update )?completed'|'(update )?paused.*'",
        "None",
    ),
    Meant(
        r"end\.json/tasks/[^/]*",
        "an update that changes nothing in a task replaces none",
        r"\[{(?!.*}, {).*'wanted': 'running'}\]",
        r"\[{.*'State': 'shutdown'.*}, {.*'wanted': 'running'}\]",
    ),
    Meant(
        r"end\.json/tasks/[^/]*",
        "an update that changes nothing in a task replaces none",
        rf"\[{_REPLACED}, {_RUNS}\]",
        rf"\[({_REPLACED}, ){{2,}}{_RUNS}\]",
    ),
    Meant(
        r"end\.json/tasks/.*/Err",
        "the words are crun's",
        r".*OCI runtime create failed: .*",
        r".*OCI runtime create failed: runc .*",
    ),
    Meant(
        r"end\.json/tasks/.*/Err",
        "a task without its image tells why it could not be pulled",
        r".*No such image: \S+ \(.*",
        r".*No such image: [^ '\"]+['\"].*",
    ),
    Meant(
        r"end\.json/tasks/.*/networks",
        "a task stays where it is when a port of the routing mesh goes",
        r"\[('ingress', )?'[^']*'\]",
        r"\[('ingress', )?'[^']*'\]",
    ),
    Meant(
        r"end\.json/tasks/.*/wanted",
        "no task waits for the end of another that never had a node; dockerd's does, for a minute",
        "'running'",
        "'ready'",
    ),
    Meant(
        r"end\.json/tasks/[^/]*",
        "the history of a job has an end, as that of any service; dockerd keeps all runs",
        rf"\[({_RUN}, ){{4}}{_RUN}\]",
        rf"\[({_RUN}, ){{5,}}{_RUN}\]",
    ),
    Meant(
        r"end\.json/containers/.*/HostConfig/Mounts/\d/VolumeOptions/(Labels|DriverConfig)",
        "the volume has them: it is made before the container",
        r"\(absent\)",
    ),
    Meant(
        r"end\.json/services/.*/(VirtualIPs|Networks/\d/Target)|end\.json/tasks/.*/networks",
        "a network that each node has for itself has neither addresses nor another identity than its name",
        r"\(absent\)|'(host|bridge)'|\[({.*})?\]",
        r"\[({.*}, )?{'NetworkID': '<id>'}\]|'<swarm-id>'|\['(host|bridge)'\]",
    ),
    Meant(
        r"end\.json/sees/.*/routes/subnet/.*",
        "links of the host have names of their own",
        r"'dev (br-|shoal).*",
        r"'dev docker.*",
    ),
    Meant(
        r"end\.json/networks/[^/]*",
        "dockerd's node lists a removed network until it has left it",
        r"\(absent\)",
        r".*'Scope': 'swarm'.*",
    ),
    Meant(r"end\.json/tasks/.*/code", "a task that never had a container has no exit code", "None", "0"),
    Meant(
        r"end\.json/tasks/[^/]*",
        "a job gives up what has failed as often as its policy allows; dockerd begins it again without end",
        r"\[{'Err': '.*'JobIteration': {.*'State': 'failed'.*\]",
        r"\[{'Err': '.*'JobIteration': {.*'State': 'failed'.*\]",
    ),
    Meant(
        r"end\.json/tasks/[^/]*",
        "a service that grows again begins its slots anew; dockerd keeps old tasks of a slot that has given up, and "
        "starts none there",
        rf"\[({_GIVEN_UP}, )+{_GIVEN_UP}\]",
        rf"\[({_GIVEN_UP}, )*{_GIVEN_UP}\]",
    ),
    Meant(
        r"end\.json/tasks/.*",
        "a service with a port of the routing mesh is on the swarm's networks, also if it names the host's; dockerd "
        "can't start it",
        dockerd=r".*container sharing network namespace with another container or host cannot be connected to any.*",
        ends=True,
    ),
    Meant(
        r"end\.json/tasks/.*|(service|stack) ps\.out",
        "a service on the swarm's networks has sysctls of its own, also if it names the host's network; dockerd can't "
        "start it",
        dockerd=r'.*sysctl "net\..*" not allowed in host network namespace.*',
        ends=True,
    ),
    Meant(
        r"end\.json/tasks/.*/Err",
        "the next task of a slot that fails again and again says how often",
        r".*, \d+ times in .*",
        "None",
    ),
    Meant(
        r"end\.json/tasks/.*/Err",
        "an unhealthy container fails its task before it has ended",
        "'task: dockerexec: unhealthy container'",
        r"'task: non-zero exit \(\d+\): dockerexec: unhealthy container'",
    ),
    Meant(
        r"end\.json/tasks/.*/Err",
        "of two mistakes in a task each engine names another",
        r".*is not allowed in the host's network namespace.*",
        ends=True,
    ),
    Meant(
        r"service (create|update)\.err",
        "a number that no kernel takes is refused at once, not task by task",
        r".*OomScoreAdj -?\d+ must be between -1000 and 1000\s*",
        r"\s*",
        ends=True,
    ),
    Meant(
        r"end\.json/tasks/.*/wanted",
        "nothing is wanted any more of an earlier run of a job",
        "'shutdown'",
        "'complete'",
    ),
    Meant(
        r"service create\.err",
        "an isolation that there is not is refused; dockerd takes the default in its place",
        r".*ContainerSpec\.Isolation is not supported by this engine\s*",
        r"\s*",
        ends=True,
    ),
    Meant(
        r"stack deploy\.out",
        "the docker CLI takes a stack's services in any order: which ones come before a refused one is chance",
        r".*\(broken off\)",
        r".*\(broken off\)",
        ends=True,
    ),
    Meant(
        r"service logs\.err",
        "who asks for a log that can't be read hears so",
        r"\s*error from daemon in stream: .*configured logging driver does not support reading\s*",
        r"\s*",
        ends=True,
    ),
    Meant(r"end\.json/networks/.*/Labels", "no labels are an empty map", "{}", "None"),
    Meant(r"end\.json/containers/.*/HostConfig/Devices", "no devices are no devices", r"\[\]", "None"),
    Meant(r"end\.json/containers/.*/Networks/ingress/IPPrefixLen", _INGRESS),
    Meant(r"end\.json/sees/.*/routes/subnet/.*", _INGRESS, r".*'dev link.*|\(absent\)"),
    Meant(r"end\.json/services/.*/VirtualIPs/\d/Addr", _INGRESS, r"'<.* on ingress>/16'"),
    Meant(
        r"end\.json/sees/.*/hosts/<.* on ingress>",
        "a task that is on no other network knows its own name, too",
        dockerd=r"\(absent\)",
    ),
)
_PROVEN = "with start-first, what serves stays until the new task has proven itself"
_STOPPED = r"{[^{}]*'State': 'shutdown'[^{}]*(?:{}[^{}]*)?}"
_OVER = r"{[^{}]*(?:{}[^{}]*)?'wanted': 'shutdown'}"
_NUMBERED = r"'([\w-]+-\d|(T=)?\d(-\S+)?)'"
_PENDING = r"{[^{}]*'State': 'pending'[^{}]*(?:{}[^{}]*)?}"
WITHIN: tuple[tuple[str, tuple[Meant, ...]], ...] = (
    (
        r"max_replicas_per_node|--replicas-max-per-node",
        (
            Meant(
                r"end\.json/tasks/[^/]*",
                "which slot gets the place that an update sets free on a full node is chance",
                rf"\[{_STOPPED}, {_PENDING}\]",
                rf"\[{_PENDING}\]",
            ),
        ),
    ),
    (
        r"--mode (replicated|global)-job",
        (
            Meant(
                r"end\.json/services/.*/update/(State|Message)",
                "a job has no updates; dockerd says of its rollback for ever that it has begun",
                "None",
                "'(rollback_started|manually requested rollback)'",
            ),
        ),
    ),
    (
        r'--mode global |"mode": "global"',
        (
            Meant(
                r"end\.json/services/.*/update/(State|Message)",
                "a rollback ends, also of a global service whose tasks have all given up",
                r"'rollback(_completed|_paused| completed)'|'(rollback|update) paused due to failure .*'",
                r"'(rollback_started|manually requested rollback|update rolled back due to failure .*)'",
            ),
        ),
    ),
    (
        r"service rollback[\s\S]*service rollback",
        (
            Meant(
                r"end\.json/services/.*/update/(State|Message)",
                "a rollback to what the tasks are already has ended, also while some wait for a node",
                r"'rollback[_ ]completed'",
                r"'(rollback_started|manually requested rollback)'",
            ),
        ),
    ),
    (
        r"service (scale|update .*--replicas)",
        (
            Meant(
                r"end\.json/services/.*/update/(State|Message)",
                "of slots that have all given up the first stays; dockerd keeps any, and may have to update it yet",
                "None",
                r"'(paused|update paused due to failure or early termination of task .*)'",
            ),
            Meant(
                r"end\.json/tasks/[^/]*",
                "a slot that comes back has all of its attempts; dockerd counts those of before",
                rf"\[({_ENDED}, )+{_ENDED}\]",
                rf"\[({_ENDED}, )*{_ENDED}\]",
            ),
        ),
    ),
    (
        r"(?s)(?=.*start-first).*--health-(cmd|interval)",
        (
            Meant(
                r"end\.json/(containers|sees)/.*",
                "the old container is there until the new one is healthy; which of the two is compared is chance",
            ),
        ),
    ),
    (
        r"--(?:config|secret) source=([^,]+),\S*mode=[\s\S]*-add (source=)?\1",
        (
            Meant(
                r"end\.json/sees/.*/files/.*",
                "a config or secret at two places has owner and mode of each; dockerd has a single file for both",
                "'regular file .*'",
                "'regular file .*'",
            ),
        ),
    ),
    (
        r"--publish-add",
        (
            Meant(
                r"end\.json/tasks/.*/networks",
                "a task that failed before the port came was not on the port's network; which did so is chance",
                r"\[\]",
                r"\['ingress'\]",
            ),
        ),
    ),
    (
        r"service update[\s\S]*service update",
        (
            Meant(
                r"end\.json/tasks/[^/]*",
                "how far an update came before the next one is chance",
                rf"\[({_ENDED}, )*{_ENDED}\]",
                rf"\[({_ENDED}, )*{_ENDED}\]",
            ),
        ),
    ),
    (
        r"service update[\s\S]*service (update|rollback)",
        (
            Meant(
                r"end\.json/tasks/[^/]*",
                "which slots two updates that fail begin with is chance",
                rf"\[({_REPLACED}, )*{_RUNS}\]",
                rf"\[({_REPLACED}, )*({_GIVEN_UP}, )*{_GIVEN_UP}\]",
                ends=True,
            ),
            Meant(
                r"end\.json/tasks/[^/]*",
                "how far an update came before the next one is chance",
                rf"\[({_REPLACED}, )*{{(?!.*}}, {{'Err').*'wanted': 'running'}}\]",
                rf"\[({_REPLACED}, )*{{(?!.*}}, {{'Err').*'wanted': 'running'}}\]",
            ),
        ),
    ),
    (
        r"(?s)(?=.*--mode global).*--reserve",
        (
            Meant(
                r"end\.json/(tasks|services)/.*",
                "a task that no node can take waits; dockerd places it on its node all the same, and rejects it there",
                r"'(pending|insufficient resources on \d+ node|running|complete|updating|"
                r"update in progress|pending task .*)'",
                r"'(rejected|shutdown|(update )?paused.*|assigned node .*|task rejected by constraint enforcer)'",
            ),
        ),
    ),
    (
        r"--endpoint-mode",
        (
            Meant(
                r"end\.json/services/.*/update/(State|Message)",
                "another endpoint mode replaces no task, so none can fail",
                "None",
                "'(update )?paused.*'",
            ),
        ),
    ),
    (
        r"Task\.Slot[\s\S]*(service (update|scale)|stack deploy)",
        (
            Meant(
                r"end\.json/containers/.*/Config/(Hostname|Env/\d+)|"
                r"end\.json/sees/.*/(environment/(T|HOSTNAME)|hosts/.*|process/hostname)",
                "which slots dockerd updates first, or removes, is chance; a template shows their numbers",
                _NUMBERED,
                _NUMBERED,
            ),
        ),
    ),
    (
        r"node\.labels\.\$N[\s\S]*node update --label-rm",
        (
            Meant(
                r"end\.json/tasks/.*/code",
                "a task that had to leave its node tells how its container ended",
                "137",
                "0",
            ),
        ),
    ),
    (
        "dnsrr",
        (
            Meant(
                r"end\.json/sees/.*/dns/.*",
                "a service has no virtual address in the DNS any more once its endpoint mode is dnsrr",
                r"'<[^ ]+ on [^ ]+>( <[^ ]+ on [^ ]+>)*'",
                r"'(<[^ ]+ on [^ ]+> )*<overlay>'",
            ),
        ),
    ),
    (
        r"--network-add",
        (
            Meant(
                r"end\.json/sees/.*/dns/.*|end\.json/services/.*/Networks/\d/Aliases/\d|end\.json/tasks/.*/networks/\d",
                "the docker CLI sorts networks by their ids, which are chance",
                "'.*'",
                "'.*'",
            ),
        ),
    ),
    (
        r"service update[\s\S]*service (scale|update)",
        (
            Meant(
                r"end\.json/services/.*/update/(State|Message)",
                "an update that waits for a node is told, also if the same spec is sent again meanwhile",
                r"'(updating|update in progress)'",
                "None",
            ),
        ),
    ),
    (
        r"(?s)(?=.*start-first)(?=.*(--generic-resource|--constraint|--reserve)).*service rollback",
        (
            Meant(
                r"end\.json/services/.*/update/(State|Message)",
                "with start-first, an old task without a node goes at once, and a rollback makes one",
                r"'(rollback_started|manually requested rollback)'",
                r"'rollback[_ ]completed'",
            ),
        ),
    ),
    (
        "--availability",
        (
            Meant(
                r"end\.json/tasks/.*/Err",
                "why a task waits is told anew when the node changes",
                r"'no suitable node .*not available for new tasks.*",
                r"'no suitable node .*",
            ),
        ),
    ),
    (
        r"--(availability|constraint|generic-resource|reserve)|constraints",
        (
            Meant(
                r"end\.json/tasks/[^/]*",
                "tasks that never had a node push no others out of the history of their slot",
                rf"\[({_OVER}, )+{_PENDING}\]",
                rf"\[({_OVER}, )*{_PENDING}\]",
            ),
        ),
    ),
    (
        "health",
        (Meant(r"end\.json/tasks/.*/code", "an unhealthy container fails its task before it has ended", "0", "137"),),
    ),
    (  # a new version that ends at once leaves dockerd without a running task
        "start-first",
        (
            Meant(
                r"end\.json/tasks/[^/]*",
                "with start-first, an old task without a node serves nobody, and goes at once",
                rf"\[({_STOPPED}, )*{_PENDING}\]",
                rf"\[({_STOPPED}, )*{_PENDING}, {_PENDING}\]",
            ),
            Meant(
                r"end\.json/tasks/.*/State",
                "with start-first, an old task that does not run yet serves nobody, and goes at once; dockerd has both",
                "'shutdown'",
                "'starting'",
                ends=True,
            ),
            Meant(r"end\.json/(containers|sees)/[^/]*", _PROVEN, r"{.*", r"\(absent\)"),
            Meant(
                r"end\.json/tasks/[^/]*",
                "a new version that can't run is not tried again once its update has paused, while the old one serves",
                rf"\[{_RUNS}, {_GIVEN_UP}\]",
                rf"\[{_RUNS}, {_GIVEN_UP}(, {_GIVEN_UP})+\]",
            ),
            Meant(r"end\.json/tasks/.*/(State|wanted)", _PROVEN, "'running'", "'shutdown'"),
            Meant(r"end\.json/tasks/.*/Message", _PROVEN, "'started'", "'shutdown'"),
            Meant(r"end\.json/tasks/.*/code", _PROVEN, "0", "137"),
        ),
    ),
    (
        r"(stack deploy|service update)[\s\S]*(--constraint-add|constraints)",
        (
            Meant(
                r"end\.json/tasks/.*",
                "until its update a task keeps to the constraints it was made with; dockerd stops all that miss the "
                "new ones as soon as any node changes",
                r"(?!.*no longer meets).*",
                r".*'?assigned node no longer meets constraints'?.*",
                ends=True,
            ),
        ),
    ),
)
"""What is meant in sequences in which such an expression is found."""
_PARTS = Meant(".*", "errors don't name the codes by which dockerd's own parts talk to each other")


def meant(found: Difference, sequence: str = "") -> Meant | None:
    """The entry for a difference, if there is one. `sequence` has all commands."""
    plain = replace(found, dockerd=_CODE.sub("", found.dockerd))
    if plain.shoald.lower() == plain.dockerd.lower():  # and releases begin the same errors with a capital, or not
        return _PARTS
    entries = chain(MEANT, *(entries for found_in, entries in WITHIN if re.search(found_in, sequence)))
    stored = replace(plain, place=_INSPECTED.sub("end.json/services/(inspected)", plain.place))
    return next((each for each in entries if each.covers(plain) or each.covers(stored)), None) or _seen(plain)


def unlisted(task: dict[str, Any]) -> bool:
    """Whether a task is in dockerd's history alone: it waited for a node, or for room on its node, and its service has
    gone on without it."""
    waited = not task.get("NodeID") or task["Status"]["State"] in ("new", "pending")
    return waited and task["DesiredState"] == "shutdown"


def _seen(found: Difference) -> Meant | None:
    """What containers of one host alone differ in is meant here, too."""
    return single.meant(found) if found.place.startswith(("end.json/containers/", "end.json/sees/")) else None
