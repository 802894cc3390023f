"""The command line of `shoal deploy`, and its steps from the Compose file to the specs."""

from __future__ import annotations

import argparse
import re
import socket
from collections.abc import Collection, Mapping, Sequence
from functools import cache, partial

from api.client.client import Client
from api.errors import Cancelled, InvalidArgument
from api.rules import accesscontrol
from api.types.labels import STACK_LABEL
from api.types.network import Network
from api.types.stacks import RevisionBody, StackHistory
from api.types.swarm import ServiceSpec
from api.types.swarm_views import NodeView, ServiceView
from api.types.system import SystemInfo
from cli import output
from cli.parser import STACK, Parser
from cli.swarm.common.compose import Project, references_in
from cli.swarm.common.connection import connect
from cli.swarm.common.retry import retried
from cli.swarm.deploy import selection
from cli.swarm.deploy.checks import differences, grants, hostnetworks, usedports
from cli.swarm.deploy.checks.variablecheck import check_variables
from cli.swarm.deploy.checks.variables import ALLOW_UNSET
from cli.swarm.deploy.deployment import Deployment, add_arguments, manager_info, refusal
from cli.swarm.deploy.lock import history_of, locked, stack_path
from cli.swarm.deploy.model import IMAGE_ID, Stack, Workstation, service_name
from cli.swarm.deploy.plan import counts, pruning
from cli.swarm.deploy.plan.changes import ALLOW_UNKNOWN_LABELS
from cli.swarm.deploy.plan.dataplan import parse
from cli.swarm.deploy.swarm import Deployed, Json, services_of
from cli.swarm.deploy.translate import earlierdefaults, images, references
from cli.swarm.deploy.translate.builds import built
from cli.swarm.deploy.translate.copies import copy_of
from cli.swarm.deploy.translate.lookups import ImageLookups
from cli.swarm.deploy.translate.mounts import NOT_ON_NODES
from cli.swarm.deploy.translate.stack import translate
from cli.swarm.deploy.translate.versions import versioning_of

RESTARTED = (
    'is restarted whenever it exits, unlike under Compose. Set restart: always, or restart: "no" if it should run once'
)
PROJECT_PATHS = (
    "For the project's paths, deploy on the manager, or use named volumes or absolute paths of the nodes. "
    "Configuration below 500 KiB is copied if it has :ro, or with --copy-project-mounts"
)
NOT_BUILT = (
    "keeps its image, because --no-build builds nothing. To deploy changed sources, or what a dry run has shown, "
    "leave out --no-build"
)


def _parser() -> Parser:
    parser = Parser(
        "deploy",
        "Build the images of a Compose file, deploy it as a stack, and wait for it.",
        [
            "",
            "shop --dry-run",
            "shop web --atomic",
            "shop -f compose.prod.yaml",
            "shop -H ssh://deploy@m1.example.com/run/shoal/shoal.sock",
        ],
    )
    add = parser.add_argument
    add("name", nargs="?", metavar=STACK, help="the stack's name (default: the file's name:, or the directory's)")
    add("services", nargs="*", metavar="NAME", help="deploy only these services of the file, and their dependencies")
    add("-s", "--service", action="append", default=[], metavar="NAME", help="the same, without STACK; repeatable")
    add("--no-deps", action="store_true", help="leave out the dependencies of the named services")
    add("-f", "--file", action="append", default=[], help="a Compose file (default: compose.yaml); repeatable")
    add("--env-file", action="append", default=[], help="variables for the Compose file (default: .env); repeatable")
    add(ALLOW_UNSET, action="append", default=[], metavar="NAME", help="go on without this variable; repeatable")
    add("--profile", action="append", default=[], help="also deploy the services of this profile; repeatable")
    add("--no-build", action="store_true", help="use the images that the manager has")
    add("--build-arg", action="append", default=[], metavar="NAME=VALUE", help="a variable for builds; repeatable")
    add("--no-cache", action="store_true", help="build without the cache")
    add("--pull", action="store_true", help="look up tags and base images in their registries again")
    add("--force-recreate", action="store_true", help="replace the tasks even if nothing has changed")
    add("--prune", action="store_true", help="remove services that are not in the file")
    add("--atomic", action="store_true", help="if one service fails, restore all of them")
    add("--ignore-unsupported", action="store_true", help="only warn about keys that a swarm cannot apply")
    add(ALLOW_UNKNOWN_LABELS, action="store_true", help="deploy a new label that looks like a misspelled shoal.* label")
    add(usedports.ALLOW, action="store_true", help="only warn if a new port takes the connections of a host's program")
    add("--no-project-mounts", action="store_true", help="copy or refuse the project's paths, as from another machine")
    add("--copy-project-mounts", action="store_true", help="copy the project's paths as if they were mounted with :ro")
    add_arguments(parser)
    return parser


def main(words: Sequence[str]) -> str:
    """Prints the plan and the progress, and returns the last line. Raises ShoalError if the deployment fails."""
    given = parse(_parser(), words)
    given.services += given.service
    if given.name is not None and not re.fullmatch(r"[a-z0-9][a-z0-9_-]*", given.name):
        raise InvalidArgument(f"invalid stack name {given.name!r}: use lowercase letters, digits, - and _")
    if given.atomic and given.detach:
        raise InvalidArgument("--atomic has to wait for the rollout: leave out --detach")
    if given.no_build and (given.build_arg or given.no_cache):
        raise InvalidArgument("--build-arg and --no-cache need a build: leave out --no-build")
    try:
        with connect(given, changes=not given.dry_run) as client:
            return _deploy(client, given)
    except KeyboardInterrupt:
        raise Cancelled("interrupted. Deploy again to complete the deployment") from None


def _deploy(client: Client, given: argparse.Namespace) -> str:
    info = manager_info(client, given)
    project = Project(
        given.name, client.environment, files=given.file, env_files=given.env_file, profiles=given.profile
    )
    config = project.config(given.services)
    name = given.name or config["name"]
    if given.name and not services_of(client, name):
        _refuse_second_copy(client, given, config)
    with locked(client, name, timeout_s=given.timeout, dry_run=given.dry_run) as lock:
        deployment = Deployment(client, name, lock, given)
        workstation = _workstation(client, project, info, name, given)
        stack = _read(name, config, workstation, deployment.standing_notes, given)
        chosen = {service.spec.name for service in stack.services}
        to_build = {key: entry for key, entry in config["services"].items() if service_name(name, key) in chosen}
        history = retried(lambda: client.get(f"{stack_path(name)}/revisions", StackHistory))
        deployment.variables, notes = check_variables(
            project, config, stack, services_of(client, name), history.variables, given.allow_unset
        )
        deployment.notes += notes
        grants.require(client, info, stack, {} if given.no_build else to_build, given.build_arg)
        deployment.notes += usedports.check(client, stack, is_allowed=given.allow_used_ports)
        options = [flag for flag, is_given in (("--pull", given.pull), ("--no-cache", given.no_cache)) if is_given]
        options += [f"--build-arg={argument}" for argument in given.build_arg]
        with built(client, project, name, {} if given.no_build else to_build, options, dry_run=given.dry_run) as builds:
            current = services_of(client, name)
            deployment.standing_notes += _check_references(client, name, to_build, config, current)
            lookups = images.look_up(client, stack, current, builds, pull=given.pull)
            last = cache(partial(_last_specs, client, name))
            for service in stack.services:
                before = current.get(service.spec.name)
                deployment.standing_notes.append(images.pin(lookups, service, before, builds, pull=given.pull))
                deployment.standing_notes += earlierdefaults.file_modes(service, before)
                earlierdefaults.selinux_options(service, before)
                with earlierdefaults.container_labels(service, before):
                    deployment.standing_notes += earlierdefaults.volumes(lookups, service, before, last)
                    is_fresh = given.pull or given.no_cache or given.no_build or service.builds_afresh
                    deployment.notes.append(images.keep_equal_build(client, service, before, is_fresh=is_fresh))
                if before is not None:
                    lost = accesscontrol.lost_protections(before.spec, service.spec)
                    deployment.notes += [f"{service.spec.name}: {text}" for text in lost]
                if service.may_be_one_shot and before is None:
                    deployment.notes.append(f"{service.spec.name}: {RESTARTED}")
                if given.no_build and service.build and before and _build_of(before.spec) == _build_of(service.spec):
                    deployment.notes.append(f"{service.spec.name}: {NOT_BUILT}")
            deployment.notes += _fit_to_nodes(lookups, stack, current, info.swarm.node_id)
            absent = current.keys() - {service_name(name, key) for key in config["services"]}
            orphans = _orphans(project, name, absent)
            deployment.standing_notes += [
                f"{orphan}: is not in the file; --prune removes it" for orphan in orphans if not given.prune
            ]
            removals = pruning.order(stack, current, orphans if given.prune else [], detach=given.detach)
            deployment.notes += removals.notes
            deployment.notes += counts.inherit(stack, current, [*removals.first, *removals.last])
            deployment.known_warnings = set(history.warnings) if current else set()
            if not current:
                output.note(differences.GENERAL)
            if stack.unselected:  # their warnings are not found again
                deployment.warnings = sorted(deployment.known_warnings)
            changes = deployment.plan(stack, current, removals.first, removals.last, orphans=orphans)
            return deployment.carry_out(changes, RevisionBody(commit=project.commit()), atomic=given.atomic)


def _refuse_second_copy(client: Client, given: argparse.Namespace, config: Json) -> None:
    """For a new stack with the name of a service, as when the command is typed like `docker compose up web`."""
    keys = [key for key in config["services"] if given.name == key or given.name.endswith(service_name("", key))]
    if not keys:
        return
    own = Project(None, client.environment, files=given.file, env_files=given.env_file, profiles=given.profile).name()
    if own == given.name:
        return
    stacks: dict[str, set[str]] = {}
    for view in client.get("/services", list[ServiceView], filters={"label": [STACK_LABEL]}):
        stacks.setdefault(view.spec["Labels"][STACK_LABEL], set()).add(view.spec["Name"])
    for stack, services in sorted(stacks.items(), key=lambda entry: entry[0] != own):
        is_of_file = stack == own or services == {service_name(stack, key) for key in config["services"]}
        named = [key for key in keys if given.name in (key, service_name(stack, key))]
        if is_of_file and named:
            raise InvalidArgument(
                f"nothing was deployed: {given.name} is a service of the file, but this would create a second copy of "
                f"the stack {stack}. To deploy that service, run {output.program} deploy {stack} {named[0]}. To "
                f"create a stack named {given.name}, set COMPOSE_PROJECT_NAME={given.name}"
            )
    if given.name in keys:
        output.warn(f"this creates a stack named {given.name}. To deploy only that service, use --service {given.name}")


def _build_of(spec: ServiceSpec) -> str:
    return spec.task_template.container_spec.labels.get(IMAGE_ID, "")


def _fit_to_nodes(lookups: ImageLookups, stack: Stack, current: Mapping[str, Deployed], this_node: str) -> list[str]:
    """Changes the specs, and returns warnings. Raises InvalidArgument for a subnet that would cut tasks off."""
    client = lookups.client
    refusals, notes = hostnetworks.check_subnets(stack, client.get("/networks", list[Network]))
    if refusals:
        raise refusal("", refusals)
    nodes = client.get("/nodes", list[NodeView])
    stack.nodes = nodes
    stack.this_node = this_node
    availability = {node.id: node.spec["Availability"] for node in nodes}
    hostnetworks.constrain_to_manager(client, stack, current, this_node, availability)
    return [*notes, *differences.notes(stack, current, len(nodes), images.health_checks(lookups, stack, current))]


def _check_references(
    client: Client, stack: str, services: Collection[str], config: Json, current: Mapping[str, Deployed]
) -> list[str]:
    """A copy of a stack must not use the original's passwords. Returns warnings for the services that already do."""
    refused, notes = [], []
    for key, found in references_in(config).items():
        if key not in services:
            continue
        name = service_name(stack, key)
        for reference in found:
            other, own = references.of_other_stack(stack, reference, config)
            if not other or not services_of(client, other):
                continue
            text = (
                f"{name}: label {reference.label} names a {reference.kind} of the stack {other}. "
                f"For this stack's own, write {reference.value_with(own)}"
            )
            value = reference.value_with(reference.name)
            if (
                name in current and current[name].spec.labels.get(reference.label) == value
            ) or reference.kind == "service":
                notes.append(text)
            else:
                refused.append(text)
    if refused:
        raise refusal("", refused, "To share a secret or config, declare it as external")
    return notes


def _last_specs(client: Client, stack: str) -> dict[str, ServiceSpec]:
    """By name, also of services that have been removed."""
    revisions = history_of(client, stack).revisions
    return {
        spec.name: spec
        for revision in sorted(revisions, key=lambda revision: revision.number)
        for spec in revision.services
    }


def _orphans(project: Project, stack: str, others: set[str]) -> list[str]:
    """A service of a profile that is not enabled is still in the file."""
    return sorted(others - {service_name(stack, key) for key in project.all_services()}) if others else []


def _workstation(
    client: Client, project: Project, info: SystemInfo, stack: str, given: argparse.Namespace
) -> Workstation:
    assert info.swarm.cluster is not None
    is_here = client.target.is_local and info.name == socket.gethostname()  # a socket can be forwarded
    is_manager = is_here and not given.no_project_mounts
    specs = (service.spec for service in services_of(client, stack).values())
    mounts = (mount for spec in specs for mount in spec.task_template.container_spec.mounts)
    return Workstation(
        read=project.read,
        variable=project.variable,
        is_project_path=project.is_project_path,
        copy_of=copy_of,
        is_manager=is_manager,
        copies_writable=given.copy_project_mounts,
        bound=frozenset(mount.source for mount in mounts if mount.type == "bind" and is_manager),
        salt=info.swarm.cluster.id.encode(),
        versioning=versioning_of(client, stack),
    )


def _read(name: str, config: Json, workstation: Workstation, notes: list[str], given: argparse.Namespace) -> Stack:
    """The selected services. Adds to `notes`."""
    stack, findings = translate(name, config, workstation)
    named = {service_name(name, key) for key in given.services or config["services"]}
    for service in stack.services:
        service.force = given.force_recreate and service.spec.name in named
    chosen = named if given.no_deps else selection.with_dependencies(stack, named)
    for key in config["services"]:
        if service_name(name, key) not in chosen:
            findings.forget(f"services.{key}")
    if findings.data_loss:
        entries = findings.data_loss + ([] if given.ignore_unsupported else findings.unsupported)
        advice = "Change the file. --ignore-unsupported does not drop a writable mount, because its data would be lost"
        raise refusal(", because a swarm cannot apply these keys", entries, _with_path_advice(entries, advice))
    if findings.unsupported and not given.ignore_unsupported:
        advice = "Change the file, or deploy without them: --ignore-unsupported"
        advice = _with_path_advice(findings.unsupported, advice)
        raise refusal(", because a swarm cannot apply these keys", findings.unsupported, advice)
    notes += [*findings.notes, *(f"{finding} (ignored)" for finding in findings.unsupported)]
    stack.is_awaited = not given.detach
    stack.allows_unknown_labels = given.allow_unknown_labels
    stack.unselected = [service.spec for service in stack.services if service.spec.name not in chosen]
    return selection.only(stack, chosen)


def _with_path_advice(entries: Sequence[str], advice: str) -> str:
    return f"{advice}. {PROJECT_PATHS}" if any(NOT_ON_NODES in entry for entry in entries) else advice
