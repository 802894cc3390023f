"""Hints for a waiting or failed task, by the reason in its status. Pure.

Reasons are Docker's texts, which clients compare; so the hint stands beside them. This module knows phrases of the
engine, the scheduler and the allocator.
"""

import re
from collections.abc import Callable
from typing import Final

from api.rules.labels import publishing
from api.rules.wording.taskerrors import INSUFFICIENT_RESOURCES, OLD_VERSION, WAITING_FOR_SERVICE
from api.types.auth import LOGIN_REFUSED
from api.types.labels import AFTER, BACKUP, DEPLOYED_BY, PORT_CHECK, REPLICATED, STACK_LABEL, STANDBY, VOLUMES
from api.types.mountsharing import is_local_volume, written_directories
from api.types.objects import Task
from api.types.swarm import Resources, ServiceSpec
from api.types.victims import HOST_OUT_OF_MEMORY
from base.hostsocket import DOCKER

GIB = 1 << 30
_NODE_LABEL = "node.labels."
_WAITS_FOR_LOCK = "if it waits for a lock of the old task, set deploy.update_config.order: stop-first"
_REQUEST_FAILED = 'Get "http'
"""Begins the error of a request that got no response from a registry."""
_MISSING_PROGRAM: Final = re.compile(r"executable file .*not found|: (command )?not found$", re.MULTILINE)
_SERVER_ERROR: Final = re.compile(r"(?:returned error:|HTTP Error|ERROR) (?:HTTP/[\d.]+ )?500\b")
"""As curl, wget and Python report it."""


def hint_for_task(task: Task) -> str:
    """Empty: nothing better is known than the reason itself."""
    reason = task.status.err
    hints = (describe(task) for phrase, describe in _HINTS if phrase in reason) if reason else ()
    return "; ".join(dict.fromkeys(filter(None, hints)))


def _in_users_words(task: Task, in_file: str, with_docker: str) -> str:
    """The next deployment would undo what `docker service update` changes in a service of `shoal deploy`."""
    return in_file if DEPLOYED_BY in task.labels else with_docker


def advise_label(spec: ServiceSpec, label: str, value: str) -> str:
    """Returns an instruction that sets the label for good."""
    if DEPLOYED_BY in spec.labels:
        return f'give {spec.name} the label {label}: "{value}" in its Compose file, and deploy'
    return f"run docker service update --label-add {label}={value} {spec.name}"


def rollback_command(spec: ServiceSpec) -> str:
    """Not for a waiting canary, which only `docker service rollback` ends."""
    for_service = f"docker service rollback {spec.name}"
    if DEPLOYED_BY in spec.labels and STACK_LABEL in spec.labels:
        # After a restart or a manual update, the stack's rollback would also undo its last good deployment.
        return f"shoal rollback {spec.labels[STACK_LABEL]} (or {for_service}, if no deployment began the update)"
    return for_service


def describe_accepted(risk: str) -> str:
    """For a risk to data that the user has accepted."""
    return f"{risk} (accepted with --allow-empty-volumes)"


def _local_volumes(task: Task) -> str:
    """Their names. On another node they would be empty, so no hint may send such a task there."""
    return ", ".join(mount.source for mount in task.spec.container_spec.mounts if is_local_volume(mount))


def _add_node_suffix(task: Task) -> str:
    return "" if _local_volumes(task) else ", or add a node"


def _lock_hint(task: Task) -> str:
    return _WAITS_FOR_LOCK if task.replaces_running and not task.stop_first else ""


def _unavailable_hint(task: Task) -> str:
    text = "start a down node, or run docker node update --availability active on a drained one (see shoal node ls)"
    # A restore would take all members back to the backup, although the others have the present data.
    if task.labels.get(VOLUMES) == REPLICATED:
        return (
            f"{text}. If it is lost for good, run shoal node remove NODE: the member then copies the data from the "
            "others"
        )
    service = task.service_name if task.slot <= 1 else f"{task.service_name} --slot {task.slot}"
    commands = []
    if STANDBY in task.labels:
        commands.append(f"shoal volume failover {service}")
    if BACKUP in task.labels:
        commands.append(f"shoal volume restore --replace {service}")
    if commands and _local_volumes(task):
        text += (
            f". If the node with its data does not come back, make sure that it is off, and run {' or '.join(commands)}"
        )
    return text


def _reservation_hint(task: Task) -> str:
    wanted = (task.spec.resources.reservations if task.spec.resources is not None else None) or Resources()
    parts = [f"{wanted.nano_cpus / 1e9:g} CPUs"] if wanted.nano_cpus else []
    parts += [f"{wanted.memory_bytes / GIB:.3g} GiB"] if wanted.memory_bytes else []
    parts += ["generic resources"] if wanted.generic_resources else []
    where = _in_users_words(task, "deploy.resources.reservations, mem_reservation", "--reserve-cpu, --reserve-memory")
    return f"each task reserves {' and '.join(parts)}: reserve less ({where}){_add_node_suffix(task)}"


def _constraints_hint(task: Task) -> str:
    parsed, volumes = [], _local_volumes(task)
    if task.spec.placement is not None:
        for text in task.spec.placement.constraints:
            key, equal, value = (part.strip() for part in text.partition("=="))
            if equal and key.casefold().startswith(_NODE_LABEL):
                parsed.append(f"docker node update --label-add {key[len(_NODE_LABEL) :]}={value} NODE")
            elif not volumes:
                in_file = f"remove '{text}' from deploy.placement.constraints"
                command = f"docker service update --constraint-rm '{text}' {task.service_name}"
                parsed.append(_in_users_words(task, in_file, command))
    if volumes:
        labels = f" ({', '.join(parsed)})" if parsed else ""
        return (
            f"the node with the data of its local volumes ({volumes}) has to be active and meet all constraints{labels}"
            "; on any other node the volumes would be empty"
        )
    hint = "a node has to meet all constraints: " + ", or ".join(parsed)
    if directories := written_directories(task.spec.container_spec.mounts):
        hint += f". Another node does not have the files in {directories[0].source}: copy them first"
    return hint


def _platforms_hint(task: Task) -> str:
    platforms = task.spec.placement.platforms if task.spec.placement is not None else []
    names = sorted({f"{platform.os}/{platform.architecture}" for platform in platforms})
    return f"the image is for {', '.join(names)}: add such a node, or build it for your nodes' platforms"


def _plugins_hint(task: Task) -> str:
    names = sorted({name for _, name in task.spec.drivers})
    return f"{DOCKER} plugin install {' '.join(names)}, on each node that may run it"


def _addresses_hint(task: Task) -> str:
    names = sorted(
        {name for value in publishing.values_by_port(task.labels).values() for name in publishing.node_labels(value)}
    )
    return " or ".join(f"docker node update --label-add {name}=ADDRESS NODE" for name in names or ["NAME"])


def _image_hint(task: Task) -> str:
    service, image = task.service_name, task.spec.container_spec.image
    again = _in_users_words(
        task,
        f"give the service a build, or load {image} on a manager, and deploy again",
        f"build or load {image} on a manager, and run docker service update --force {service} there",
    )
    if task.spec.pinned_image is not None:
        again = _in_users_words(task, "deploy again", again)
        return f"start a node that has the image, and upgrade shoald on older nodes; or {again}"
    login = f"docker service update --with-registry-auth {service}"
    if STACK_LABEL in task.labels:
        login = "deploy the stack with --with-registry-auth"
    if task.registry_auth and LOGIN_REFUSED in task.status.err:
        return f"the login may have expired: run docker login, then {login}. Otherwise check the name"
    if _REQUEST_FAILED in task.status.err:
        return "its node cannot reach the registry: check the registry and the network, or start a node with the image"
    return f"check the name; if its registry needs a login, {login}; if it is in no registry, {again}"


def _full_subnet_hint(task: Task) -> str:
    if task.status.err.partition(": ")[0].endswith(" on network ingress"):
        return (
            "scale down services with a route or a published port. The ingress network can be replaced by one with a "
            "larger --subnet only while no service has either"
        )
    return "the subnet is full: use a new network with a larger --subnet"


def _memory_hint(task: Task) -> str:
    if HOST_OUT_OF_MEMORY in task.status.err:
        return "its node has too little memory for all its containers: shoal status names the largest"
    return _in_users_words(
        task,
        "raise mem_limit or deploy.resources.limits.memory in the Compose file",
        f"raise the limit: docker service update --limit-memory SIZE {task.service_name}",
    )


def _replicas_per_node_hint(task: Task) -> str:
    where = _in_users_words(
        task, "deploy.placement.max_replicas_per_node", "docker service update --replicas-max-per-node"
    )
    return f"raise the limit with {where}{_add_node_suffix(task)}"


def _health_hint(task: Task) -> str:
    """A longer start helps only a check that could not reach the program yet."""
    text = f"shoal status {task.service_name} shows the health check's output"
    if _MISSING_PROGRAM.search(task.status.check_output):
        return f"{text}. The image lacks the check's program: install it, or change the check"
    if _SERVER_ERROR.search(task.status.check_output):
        return f"{text}. The program responds with an error: see shoal logs {task.service_name}"
    return f"{text}. If the program only starts slowly, give the check a start_period"


def _command_hint(task: Task) -> str:
    where = _in_users_words(task, "entrypoint and command in the Compose file", "--entrypoint and the arguments")
    return f"the image has no such command: check {where}"


def _dependency_hint(task: Task) -> str:
    name, _, remark = task.status.err.partition(WAITING_FOR_SERVICE)[2].partition(", ")
    without = _in_users_words(
        task,
        f"to start without it, remove it from depends_on or the label {AFTER}, and deploy again",
        f"to start without it, run docker service update --label-rm {AFTER} {task.service_name}",
    )
    if remark.startswith("which is stopped"):
        return f"run shoal start {name}"
    if remark:  # it does not exist, or the two wait for each other
        return f"correct the label {AFTER}, or {without}"
    return f"shoal status {name} shows why that service does not run; {without}"


def _make_fixed_hint(text: str) -> Callable[[Task], str]:
    return lambda task: text.format(service=task.service_name, or_add_node=_add_node_suffix(task))


_HINTS: Final[tuple[tuple[str, Callable[[Task], str]], ...]] = (
    # from the scheduler
    ("not available for new tasks", _unavailable_hint),
    (INSUFFICIENT_RESOURCES, _reservation_hint),
    ("an older release", _make_fixed_hint("upgrade shoald on these nodes")),
    (WAITING_FOR_SERVICE, _dependency_hint),
    (
        "are not allowed on",
        _make_fixed_hint("start shoald with --allow-service-options on a node that may run {service}"),
    ),
    ("no label with an address", _addresses_hint),
    ("missing plugin", _plugins_hint),
    ("host-mode port already in use", _make_fixed_hint("publish another port, or use ingress mode{or_add_node}")),
    ("unsupported platform", _platforms_hint),
    ("max replicas per node", _replicas_per_node_hint),
    ("scheduling constraints not satisfied", _constraints_hint),
    # from the allocator
    ("no available IPv4 addresses", _full_subnet_hint),
    ("has no subnet", _make_fixed_hint("recreate the network with a free --subnet, or remove unused networks")),
    (
        "no port is left",
        _make_fixed_hint("choose the published ports yourself, or remove services with automatic ports"),
    ),
    ("no ingress network", _make_fixed_hint("docker network create --driver overlay --ingress ingress")),
    # from nodes
    (
        "Check the label shoal.http.",
        _make_fixed_hint("the label needs the port on which the program listens in its container"),
    ),
    (
        "listens on no port yet",
        _make_fixed_hint(f"if other tasks must reach it first, set the label {PORT_CHECK}=false"),
    ),
    ("listens on no port yet", _lock_hint),
    ("does not listen on 0.0.0.0", _lock_hint),
    (
        OLD_VERSION,
        _make_fixed_hint(
            "if it needs longer to warm up, set healthcheck.start_period. If the error is intended, or ends only once "
            "the version has traffic, deploy with --allow-broken-addresses"
        ),
    ),
    (f"gives 503 Service Unavailable, {OLD_VERSION}", _lock_hint),
    (f"gives no response, {OLD_VERSION}", _lock_hint),
    ("No such image", _image_hint),
    ("no address here for", _make_fixed_hint("add a constraint for nodes with that address or interface")),
    (
        "bind source path does not exist",
        _make_fixed_hint("create the path on each node that may run the task, or mount a volume"),
    ),
    ("failed to initialize logging driver", _make_fixed_hint("start the receiver of its logs, or correct --log-opt")),
    ("no space left on", _make_fixed_hint("free space on its node: shoal status --all names what has it")),
    ("out of memory", _memory_hint),
    ("non-zero exit", _make_fixed_hint("see its output: shoal logs {service}")),
    ("unhealthy container", _health_hint),
    ("the program is starting", _make_fixed_hint("see how far it is: shoal logs {service}")),
    ("executable file not found", _command_hint),
    (
        "is already allocated",
        _make_fixed_hint("another program on that node uses the port: stop it, or publish another port"),
    ),
    (
        "address already in use",
        _make_fixed_hint("another program on that node uses the port: stop it, or publish another port"),
    ),
)
