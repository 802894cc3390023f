"""Where two swarms differ on purpose, but only after certain commands: each entry with its reason."""

from tests.differential.generator.known_differences import conditions
from tests.differential.generator.known_differences.conditions import same_without
from tests.differential.generator.known_differences.entry import KnownDifference
from tests.differential.generator.swarm.known_differences import conditions as swarm
from tests.differential.generator.swarm.known_differences.conditions import anywhere, of_service
from tests.differential.generator.swarm.shapes import ENDED, GIVEN_UP, OVER, PENDING, REPLACED, RUNS, STOPPED

_PROVEN = "with start-first, what serves stays until the new task has proven itself"
_BY_ID = "the docker CLI sorts networks by their ids, which are chance"
_NUMBERED = r"'([\w-]+-\d|(T=)?\d(-\S+)?)'"
AFTER_COMMANDS: tuple[KnownDifference, ...] = (
    KnownDifference(
        r"end\.json/tasks/[^/]*",
        "which slot gets the place that an update sets free on a full node is chance",
        rf"\[{STOPPED}, {PENDING}\]",
        rf"\[{PENDING}\]",
        when=of_service(r"max_replicas_per_node|--replicas-max-per-node"),
    ),
    KnownDifference(
        r"end\.json/services/.*/update/(State|Message)",
        "a job has no updates; dockerd says of its rollback for ever that it has begun",
        "None",
        "'(rollback_started|manually requested rollback)'",
        when=of_service(r"--mode (replicated|global)-job"),
    ),
    KnownDifference(
        r"end\.json/services/.*/update/(State|Message)",
        "a rollback ends, also of a global service whose tasks have all given up",
        r"'rollback(_completed|_paused| completed)'|'(rollback|update) paused due to failure .*'",
        r"'(rollback_started|manually requested rollback|update rolled back due to failure .*)'",
        when=of_service(r'--mode global |"mode": "global"') & swarm.service_does_not_run,
    ),
    KnownDifference(
        r"end\.json/services/.*/update/(State|Message)",
        "a rollback to what the tasks are already has ended, also while some wait for a node",
        r"'rollback[_ ]completed'",
        r"'(rollback_started|manually requested rollback)'",
        when=of_service(r"service rollback[\s\S]*service rollback"),
    ),
    KnownDifference(
        r"end\.json/services/.*/update/(State|Message)",
        "of slots that have all given up the first stays; dockerd keeps any, and may have to update it yet",
        "None",
        r"'(paused|update paused due to failure or early termination of task .*)'",
        when=of_service(r"service (scale|update .*--replicas)") & swarm.service_does_not_run,
    ),
    KnownDifference(
        r"end\.json/tasks/[^/]*",
        "a slot that comes back has all of its attempts; dockerd counts those of before",
        rf"\[({ENDED}, )+{ENDED}\]",
        rf"\[({ENDED}, )*{ENDED}\]",
        when=of_service(r"service (scale|update .*--replicas)"),
    ),
    KnownDifference(
        r"end\.json/(containers|sees)/.*",
        "the old container is there until the new one is healthy; which of the two is compared is chance",
        when=of_service(r"(?s)(?=.*start-first).*--health-(cmd|interval)") & swarm.slot_has_two_containers,
    ),
    KnownDifference(
        r"end\.json/sees/.*/files/.*",
        "a config or secret at two places has owner and mode of each; dockerd has a single file for both",
        "'regular file .*'",
        "'regular file .*'",
        when=of_service(r"--(?:config|secret) source=([^,]+),\S*mode=[\s\S]*-add (source=)?\1")
        & same_without(r" \d+ \d+:\d+"),
    ),
    KnownDifference(
        r"end\.json/tasks/.*/networks",
        "a task that failed before the port came was not on the port's network; which did so is chance",
        r"\[\]",
        r"\['ingress'\]",
        when=of_service(r"--publish-add"),
    ),
    KnownDifference(
        r"end\.json/tasks/[^/]*",
        "how far an update came before the next one is chance",
        rf"\[({ENDED}, )*{ENDED}\]",
        rf"\[({ENDED}, )*{ENDED}\]",
        when=of_service(r"service update[\s\S]*service update") & swarm.newest_tasks_alike,
    ),
    KnownDifference(
        r"end\.json/tasks/[^/]*",
        "which slots two updates that fail begin with is chance",
        rf"\[({REPLACED}, )*{RUNS}\]",
        rf"\[({REPLACED}, )*({GIVEN_UP}, )*{GIVEN_UP}\]",
        when=of_service(r"service update[\s\S]*service (update|rollback)"),
        ends=True,
    ),
    KnownDifference(
        r"end\.json/tasks/[^/]*",
        "how far an update came before the next one is chance",
        rf"\[({REPLACED}, )*{{(?!.*}}, {{'Err').*'wanted': 'running'}}\]",
        rf"\[({REPLACED}, )*{{(?!.*}}, {{'Err').*'wanted': 'running'}}\]",
        when=of_service(r"service update[\s\S]*service (update|rollback)") & swarm.newest_tasks_alike,
    ),
    KnownDifference(
        r"end\.json/(tasks|services)/.*",
        "a task that no node can take waits; dockerd places it on its node all the same, and rejects it there",
        r"'(pending|insufficient resources on \d+ node|running|complete|updating|"
        r"update in progress|pending task .*)'",
        r"'(rejected|shutdown|(update )?paused.*|assigned node .*|task rejected by constraint enforcer)'",
        when=of_service(r"(?s)(?=.*--mode global).*--reserve"),
    ),
    KnownDifference(
        r"end\.json/services/.*/update/(State|Message)",
        "another endpoint mode replaces no task, so none can fail",
        "None",
        "'(update )?paused.*'",
        when=of_service(r"--endpoint-mode"),
    ),
    KnownDifference(
        r"end\.json/containers/.*/Config/(Hostname|Env/\d+)|"
        r"end\.json/sees/.*/(environment/(T|HOSTNAME)|hosts/.*|process/hostname)",
        "which slots dockerd updates first, or removes, is chance; a template shows their numbers",
        _NUMBERED,
        _NUMBERED,
        when=of_service(r"Task\.Slot[\s\S]*(service (update|scale)|stack deploy)") & same_without(r"\d"),
    ),
    KnownDifference(
        r"end\.json/tasks/.*/code",
        "a task that had to leave its node tells how its container ended",
        "137",
        "0",
        when=of_service(r"node\.labels\.\$N[\s\S]*node update --label-rm"),
    ),
    KnownDifference(
        r"end\.json/sees/.*/dns/.*",
        "a service has no virtual address in the DNS any more once its endpoint mode is dnsrr",
        r"'<[^ ]+ on [^ ]+>( <[^ ]+ on [^ ]+>)*'",
        r"'(<[^ ]+ on [^ ]+> )*<overlay>'",
        when=anywhere("dnsrr"),
    ),
    KnownDifference(
        r"end\.json/sees/.*/dns/.*",
        _BY_ID,
        "'<.*>'",
        "'<.*>'",
        when=anywhere(r"--network-add") & same_without(" on [^>]*"),
    ),
    KnownDifference(
        r"end\.json/services/.*/Networks/\d/Aliases/\d",
        _BY_ID,
        when=of_service(r"--network-add") & conditions.is_reordered("Networks"),
    ),
    KnownDifference(
        r"end\.json/tasks/.*/networks/\d",
        _BY_ID,
        when=of_service(r"--network-add") & conditions.is_reordered("networks"),
    ),
    KnownDifference(
        r"end\.json/services/.*/update/(State|Message)",
        "an update that waits for a node is told, also if the same spec is sent again meanwhile",
        r"'(updating|update in progress)'",
        "None",
        when=of_service(r"service update[\s\S]*service (scale|update)"),
    ),
    KnownDifference(
        r"end\.json/services/.*/update/(State|Message)",
        "with start-first, an old task without a node goes at once, and a rollback makes one",
        r"'(rollback_started|manually requested rollback)'",
        r"'rollback[_ ]completed'",
        when=of_service(r"(?s)(?=.*start-first)(?=.*(--generic-resource|--constraint|--reserve)).*service rollback"),
    ),
    KnownDifference(
        r"end\.json/tasks/.*/Err",
        "why a task waits is told anew when the node changes",
        r"'no suitable node .*not available for new tasks.*",
        r"'no suitable node .*",
        when=of_service("--availability"),
    ),
    KnownDifference(
        r"end\.json/tasks/[^/]*",
        "tasks that never had a node push no others out of the history of their slot",
        rf"\[({OVER}, )+{PENDING}\]",
        rf"\[({OVER}, )*{PENDING}\]",
        when=of_service(r"--(availability|constraint|generic-resource|reserve)|constraints"),
    ),
    KnownDifference(
        r"end\.json/tasks/.*/code",
        "an unhealthy container fails its task before it has ended",
        "0",
        "137",
        when=of_service("health"),
    ),
    KnownDifference(
        r"end\.json/tasks/[^/]*",
        "with start-first, an old task without a node serves nobody, and goes at once",
        rf"\[({STOPPED}, )*{PENDING}\]",
        rf"\[({STOPPED}, )*{PENDING}, {PENDING}\]",
        when=of_service("start-first"),
    ),
    KnownDifference(
        r"end\.json/tasks/.*/State",
        "with start-first, an old task that does not run yet serves nobody, and goes at once; dockerd has both",
        "'shutdown'",
        "'starting'",
        when=of_service("start-first"),
        ends=True,
    ),
    KnownDifference(
        r"end\.json/(containers|sees)/[^/]*", _PROVEN, r"{.*", r"\(absent\)", when=of_service("start-first")
    ),
    KnownDifference(
        r"end\.json/tasks/[^/]*",
        "a new version that can't run is not tried again once its update has paused, while the old one serves",
        rf"\[{RUNS}, {GIVEN_UP}\]",
        rf"\[{RUNS}, {GIVEN_UP}(, {GIVEN_UP})+\]",
        when=of_service("start-first"),
    ),
    KnownDifference(
        r"end\.json/tasks/.*/(State|wanted)", _PROVEN, "'running'", "'shutdown'", when=of_service("start-first")
    ),
    KnownDifference(r"end\.json/tasks/.*/Message", _PROVEN, "'started'", "'shutdown'", when=of_service("start-first")),
    KnownDifference(r"end\.json/tasks/.*/code", _PROVEN, "0", "137", when=of_service("start-first")),
    KnownDifference(
        r"end\.json/tasks/.*",
        "until its update a task keeps to the constraints it was made with; dockerd stops all that miss the "
        "new ones as soon as any node changes",
        r"None|(?!.*no longer meets)\[.*'wanted': 'running'.*",
        r".*'?assigned node no longer meets constraints'?.*",
        when=of_service(r"(stack deploy|service update)[\s\S]*(--constraint-add|constraints)"),
        ends=True,
    ),
)
