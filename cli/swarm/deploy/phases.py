"""The phases of `shoal deploy` from the Compose file to the plan: read, check, build and plan."""

import socket
from collections.abc import Callable, Collection, Mapping
from contextlib import AbstractContextManager, nullcontext
from functools import cache, partial

from msgspec.structs import replace

from api.client.client import Client
from api.rules.labels import accesscontrol
from api.types.labels import SCHEDULE
from api.types.network import Network
from api.types.stacks import Origin, RevisionBody, SetVariable, StackHistory
from api.types.swarm import ServiceSpec
from api.types.swarm_views import NodeView
from api.types.system import SystemInfo
from api.types.volumeviews import SwarmVolumes
from cli import output
from cli.swarm.common import firewalls, git
from cli.swarm.common.compose import Project, references_in
from cli.swarm.deploy import origin, selection
from cli.swarm.deploy.checks import (
    assets,
    checkouts,
    databaseports,
    differences,
    fixedsettings,
    grants,
    hiddenfiles,
    hostnetworks,
    jobfiles,
    members,
    usedports,
)
from cli.swarm.deploy.checks.exposure import Exposure
from cli.swarm.deploy.checks.variablecheck import check_variables
from cli.swarm.deploy.lock import history_of
from cli.swarm.deploy.model import (
    IMAGE,
    IMAGE_ID,
    Copy,
    Stack,
    StackService,
    Workstation,
    service_name,
    with_default_tag,
)
from cli.swarm.deploy.notes import digest_note
from cli.swarm.deploy.options import FileOptions
from cli.swarm.deploy.plan import counts, pruning, substitute
from cli.swarm.deploy.plan.plan import Plan
from cli.swarm.deploy.plan.planner import Planner
from cli.swarm.deploy.refusals import refusal
from cli.swarm.deploy.swarm import Deployed, Json, services_of
from cli.swarm.deploy.translate import anonymous, deferred, images, references, tags
from cli.swarm.deploy.translate.builds import build_images
from cli.swarm.deploy.translate.copies import copy_of
from cli.swarm.deploy.translate.lookups import ImageLookups
from cli.swarm.deploy.translate.projectpaths import describe_paths
from cli.swarm.deploy.translate.promotion import Promotion, digest_arguments
from cli.swarm.deploy.translate.snapshot import Snapshot
from cli.swarm.deploy.translate.stack import translate
from cli.swarm.deploy.values import hint
from cli.swarm.deploy.values.reader import Reader

NOT_BUILT = (
    "keeps its image, because this deployment builds none. To deploy changed sources, or what a dry run has shown, "
    "run shoal deploy in the project's directory"
)


class FilePhases:
    """Each phase adds its warnings to the planner, which prints them together before the plan."""

    def __init__(
        self,
        client: Client,
        info: SystemInfo,
        project: Project,
        config: Json,
        planner: Planner,
        options: FileOptions,
        reader: Reader | None = None,
    ) -> None:
        """`reader`: has read the project, if the swarm stores the stack's values."""
        self._client = client
        self._info = info
        self._project = project
        self._config = config
        self._planner = planner
        self._options = options
        self._reader = reader
        self._promotion = None if options.images_from is None else Promotion(client, options.images_from)
        self._variables: list[SetVariable] = []
        self._values: Mapping[str, str] = {}
        self._empty_variables: list[str] | None = None
        self._tags = tags.PresentTags(ImageLookups(client))
        self._pinned: list[ServiceSpec] = []
        self._before_build: dict[str, Deployed] = {}
        self.revision = RevisionBody()
        """What the phases have learned for the history."""

    def read(self, name: str, snapshot: Snapshot) -> Stack:
        """Translates the selected services of the file into specs."""
        client, history = self._client, snapshot.history
        self._before_build = current = snapshot.services
        workstation = describe_workstation(client, self._project, self._info, name, snapshot, self._options)
        stack = _translate_selected(name, self._config, workstation, self._planner.standing_notes, self._options)
        if self._promotion is None:
            entries = self._selected_entries(stack).items()
            named = {service_name(name, key) for key, entry in entries if entry.get("image") and entry.get("build")}
            options = self._options
            images.choose_published(client, stack, named, current, no_build=options.no_build, pull=options.pull)
            self._ask_registries(stack, {tags.tag_of(old.spec) for old in current.values() if tags.digest_of(old.spec)})
        for service in stack.services:
            spec = service.spec
            if spec.name in history.isolated and not spec.mode.is_job and SCHEDULE not in spec.labels:
                service.force = True
                service.plan_lines.append(f"give {spec.name} outbound traffic and its host's paths in this rehearsal")
        if self._reader is not None:
            self.revision.uses = self._reader.find_uses(stack, workstation, history)
            self._planner.notes += self._reader.notes
            self._planner.lost_files = self._reader.lost_files
            self._planner.restricted_files = self._reader.restricted_files
        return stack

    def check(self, stack: Stack, history: StackHistory) -> list[SetVariable] | None:
        """Refuses missing variables, missing grants, unfit ports and changed volumes before a build takes time.
        Returns the variables to store with the deployment."""
        current = self._before_build
        allowed = [*self._options.allow_unset, *(self._reader.unset_names if self._reader is not None else ())]
        self._variables, self._empty_variables, notes, self._values = check_variables(
            self._project, self._config, stack, current, history, allowed
        )
        self._planner.notes += notes
        # The planner has them for the restoration too.
        self._planner.private_values |= checkouts.list_private_values(
            self._project, self._config, self._variables, self._values
        )
        grants.require(self._client, self._info, stack, self._entries_to_build(stack), self._options.build_arg)
        self._planner.notes += grants.warn_of_new_hosts(self._client, self._info, stack, current)
        self._planner.notes += usedports.check(self._client, stack, current, is_allowed=self._options.allow_used_ports)
        client, present = self._client, [service.spec for service in current.values()]
        read_earlier = cache(lambda: _last_specs(client, stack.name).values())
        list_volumes = cache(lambda: client.get("/swarm/volumes", SwarmVolumes).volumes)
        if refusals := [
            *fixedsettings.find_volume_refusals(stack, present, read_earlier, list_volumes),
            *databaseports.find_refusals(stack, present, partial(firewalls.read, client)),
        ]:
            raise refusal("", refusals)
        return self._variables

    def build(self, stack: Stack) -> AbstractContextManager[dict[str, str]]:
        """Builds the images. Their private names, which the context manager returns, last as long as its block."""
        if self._promotion is not None:
            return nullcontext(self._promotion.choose_builds(stack, self._digest_arguments(stack)))
        flags = []
        if self._options.pull:
            flags.append("--pull")
        if self._options.no_cache:
            flags.append("--no-cache")
        flags += [f"--build-arg={argument}" for argument in self._options.build_arg]
        entries = self._entries_to_build(stack)
        return build_images(
            self._client,
            self._project,
            stack.name,
            entries,
            flags,
            current=self._before_build,
            dry_run=self._options.dry_run,
        )

    def plan(self, stack: Stack, history: StackHistory, builds: Mapping[str, str]) -> tuple[Plan, StackHistory]:
        """Compares the specs with the swarm, and prints the plan. Also returns the history after the builds."""
        client, lookups = self._client, ImageLookups(self._client)
        # Again, because a build may take minutes.
        read_history: Callable[[], StackHistory] = (
            partial(history_of, client, stack.name) if builds else lambda: history
        )
        read_services = partial(services_of, client, stack.name)
        read_swarm = partial(_read_networks_and_nodes, client)
        read_images = partial(images.prefetch_local_images, lookups, stack, builds)
        read_volumes = partial(anonymous.prefetch_volumes_in_use, lookups, stack)
        with client.read_ahead(
            [read_history, read_services, read_swarm, read_images, partial(read_volumes, self._before_build)]
        ):
            history, current, (networks, stack.nodes) = read_history(), read_services(), read_swarm()
            read_images()
            read_volumes(current)
        absent = current.keys() - {service_name(stack.name, key) for key in self._config["services"]}
        orphans = _find_orphans(self._project, stack.name, absent)
        leaving = [current[name] for name in orphans]
        self._complete_specs(lookups, stack, current, builds, networks, leaving, history.warnings)
        self._record_origin(stack, self._list_writable_copies(stack, history, current))
        entries = self._config["services"].values()
        awaited = {service_name(stack.name, key) for entry in entries for key in entry.get("depends_on") or ()}
        job_files = jobfiles.force_changed_jobs(stack, awaited, history)
        self.revision.origin = replace(self.revision.origin, job_files=job_files)
        self._compare_checkout(stack, current, history)
        self.revision.may_complete = [service.spec.name for service in stack.services if service.may_complete]
        self._planner.standing_notes += [
            f"{orphan}: is not in the file; --prune removes it" for orphan in orphans if not self._options.prune
        ]
        removals = pruning.order_removals(
            stack, current, orphans if self._options.prune else [], detach=self._options.detach
        )
        self._planner.notes += removals.notes
        self._planner.notes += counts.inherit(stack, current, [*removals.first, *removals.last])
        self._planner.known_warnings = set(history.warnings) if current else set()
        if not current:
            output.note(differences.GENERAL)
        if stack.unselected:  # their warnings are not found again
            self._planner.warnings = sorted(self._planner.known_warnings)
        updated = current.keys() & {service.spec.name for service in stack.services}
        self._planner.lost_commits = origin.list_lost_commits(
            self._project.directory, history, self.revision.commit, updated
        )
        self._planner.newer_commits = origin.describe_newer_commits(
            self._project.directory, history, self.revision, updated
        )
        changes = self._planner.plan(stack, current, removals.first, removals.last, orphans=orphans)
        if self._planner.withdrawals or self._planner.removed_safeguards or self._planner.losses:
            self._planner.has_later_files = origin.has_later_files(
                self._project.directory, history, self.revision, updated
            )
        if self._reader is None:
            self._mention_stored_values(history)
        return changes, history

    def report_other_images(self) -> None:
        """After the deployment, because the last lines are those that people read."""
        for line in self._tags.describe(self._pinned):
            output.print_message(line)

    def _ask_registries(self, stack: Stack, known: Collection[str]) -> None:
        """About those of the `known` tags for which nothing else asks them, and nothing forbids that."""
        if not self._options.pull:
            services = (service for service in stack.services if not service.build and not service.pull_policy)
            self._tags.ask(
                tag for service in services if (tag := tags.tag_of(service.spec)) in known and "@" not in tag
            )

    def _find_digests(
        self, lookups: ImageLookups, stack: Stack, current: Mapping[str, Deployed], builds: Mapping[str, str]
    ) -> images.Digests:
        known = images.find_known_digests(lookups, stack, current, builds)
        self._ask_registries(stack, known)
        kept = tags.find_kept(stack, {name: service.spec for name, service in current.items()})
        followed = known.keys() - kept
        return images.Digests(known, lambda tag: self._tags.find_digest(tag) if tag in followed else "")

    def _list_writable_copies(self, stack: Stack, history: StackHistory, current: Collection[str]) -> list[str]:
        """The copies to which the user has agreed. A file that is copied because git tracks it has no such consent."""
        services = {service.spec.name: service for service in stack.services}
        recorded = set(origin.find_writable_copies(history))
        mounted, copied = set(), set()
        for key, entry in self._selected_entries(stack).items():
            for mount in entry.get("volumes") or ():
                if mount.get("type") == "bind" and not mount.get("read_only"):
                    name = self._project.relative_name(mount["source"])
                    mounted.add(name)
                    if mount["target"] in services[service_name(stack.name, key)].copied_files:
                        copied.add(name)
        if not self._options.copy_project_mounts:
            copied &= recorded
        if set(current) - services.keys():  # the services that are left out keep theirs
            copied |= recorded - mounted
        return sorted(copied - {""})

    def _record_origin(self, stack: Stack, writable_copies: list[str]) -> None:
        """Also prints it."""
        project, revision = self._project, self.revision
        root = project.directory if self._reader is None else self._reader.checkout.root
        env_files = [] if self._reader is not None else [path for path in project.env_files() if path.exists()]
        revision.commit = git.describe(project.directory)
        is_clean = bool(revision.commit) and not revision.commit.endswith("+")
        revision.origin = Origin(
            subject=git.subject(project.directory) if revision.commit else "",
            files=origin.name_files(project.compose_files(), root),
            env_files=origin.name_files(env_files, root),
            has_stored_values=self._reader is not None,
            commit_time=git.commit_time(project.directory) if revision.commit else 0,
            writable_copies=writable_copies,
            empty_variables=self._empty_variables,
            committed_files=git.identify_files(project.directory, project.compose_files()) if is_clean else {},
        )
        if self._promotion is not None:
            self._record_promotion(self._promotion)
        if not self._options.no_build:
            arguments = self._digest_arguments(stack)
            for service in stack.services:
                image = with_default_tag(service.spec.labels[IMAGE])
                if image in arguments:
                    revision.builds[_build_of(service.spec)] = arguments[image]
        shell = sorted({variable.name for variable in self._variables if not variable.file})
        rows = origin.describe(
            revision.origin, revision.commit, self._reader.shell_variables if self._reader else shell
        )
        origin.print_heading(self._client.target.name, stack.name, rows)

    def _compare_checkout(self, stack: Stack, current: Mapping[str, Deployed], history: StackHistory) -> None:
        present = {name: service.spec for name, service in current.items()}
        check = checkouts.CheckoutCheck(self._project, stack, present, history, self.revision.origin)
        check.compare_repository(has_commit=bool(self.revision.commit))
        if self._reader is None:
            check.compare_private_values(self._config, self._variables, self._values, self._client.target)
        self.revision.origin = check.origin
        self._planner.notes += check.losses

    def _record_promotion(self, promotion: Promotion) -> None:
        """The code is that of the other stack's commit, and only the settings are from this checkout."""
        own = self.revision.commit
        commit, subject = promotion.find_commit()
        self.revision.commit = commit
        self.revision.origin = replace(
            self.revision.origin,
            subject=subject,
            images_from=promotion.source,
            commit_time=origin.find_commit_time(promotion.history, commit),
        )
        self._planner.notes += promotion.notes
        if commit and own and commit != own:
            self._planner.notes.append(
                f"the images are from the commit {commit}, but this checkout, with the Compose file, is at {own}"
            )

    def _digest_arguments(self, stack: Stack) -> dict[str, dict[str, str]]:
        entries = self._selected_entries(stack)
        return digest_arguments(entries, stack.name, self._options.build_arg, self._client.environment)

    def _mention_stored_values(self, history: StackHistory) -> None:
        """Once for each stack. It is no warning, but its digest is kept with theirs."""
        digest = digest_note(hint.HINT)
        if digest not in history.warnings:
            files = hint.list_private_files(self._project, self._config, self._variables)
            if not files:
                return
            output.note(f"this deployment reads {', '.join(files)}. {hint.HINT}")
        self._planner.warnings = sorted({*(self._planner.warnings or ()), digest})

    def _complete_specs(
        self,
        lookups: ImageLookups,
        stack: Stack,
        current: Mapping[str, Deployed],
        builds: Mapping[str, str],
        networks: list[Network],
        leaving: list[Deployed],
        known_warnings: Collection[str],
    ) -> None:
        """Adds what depends on the images, the running services and the nodes. `leaving`: those not in the file."""
        entries = self._selected_entries(stack)
        self._planner.standing_notes += _check_references(self._client, stack.name, entries, self._config, current)
        promotion = self._promotion
        taken = {
            service.spec.name for service in stack.services if promotion and promotion.take_pulled_image(stack, service)
        }
        unpinned = replace(stack, services=[service for service in stack.services if service.spec.name not in taken])
        digests = self._find_digests(lookups, unpinned, current, builds)
        images.prefetch_digests(lookups, unpinned, current, builds, digests, pull=self._options.pull)
        if refusals := list(fixedsettings.find_network_refusals(stack, networks, known_warnings)):
            raise refusal("", refusals)
        exposure = Exposure(stack, current, networks)
        exposure.prepare()
        last_specs = cache(partial(_last_specs, self._client, stack.name))
        for service in stack.services:
            before = current.get(service.spec.name)
            if service.spec.name not in taken:
                self._planner.standing_notes.append(
                    images.pin(lookups, service, before, builds, digests, pull=self._options.pull)
                )
            with deferred.container_labels(service, before):
                self._planner.standing_notes += deferred.name_anonymous_volumes(lookups, service, before, last_specs)
                is_fresh = (
                    self._options.pull or self._options.no_cache or self._options.no_build or service.builds_afresh
                )
                is_fresh = is_fresh or promotion is not None
                self._planner.notes.append(images.keep_equal_build(self._client, service, before, is_fresh=is_fresh))
            if before is None:
                service.risks += anonymous.find_abandoned(lookups, service.spec, leaving, self._options.empty_volumes)
            else:
                self._planner.hidden_files += hiddenfiles.describe_hidden_files(lookups, before.spec, service.spec)
            self._planner.notes += assets.find_warnings(lookups, service.spec)
            self._warn_about_service(service, before)
        self._pinned = [service.spec for service in unpinned.services]
        exposure.complete()
        if refusals := [*exposure.refusals, *members.find_refusals(lookups, stack, current)]:
            raise refusal("", refusals)
        self._planner.standing_notes += exposure.notes
        if self._options.dry_run or self._options.yes:  # no question will show them
            self._planner.notes += [text.removesuffix(".") for text in self._planner.hidden_files]
        self._planner.lost_outbound = exposure.lost_outbound
        stack.this_node = self._info.swarm.node_id
        self._planner.notes += _fit_to_nodes(lookups, stack, current, networks)

    def _warn_about_service(self, service: StackService, before: Deployed | None) -> None:
        if before is not None:
            lost = accesscontrol.lost_protections(before.spec, service.spec)
            self._planner.notes += [f"{service.spec.name}: {text}" for text in lost]
        self._planner.notes += service.warnings
        if self._options.no_build and service.build and before and _build_of(before.spec) == _build_of(service.spec):
            self._planner.notes.append(f"{service.spec.name}: {NOT_BUILT}")

    def _selected_entries(self, stack: Stack) -> Json:
        """Returns the file's entries for the services that are deployed."""
        names = {service.spec.name for service in stack.services}
        return {key: entry for key, entry in self._config["services"].items() if service_name(stack.name, key) in names}

    def _entries_to_build(self, stack: Stack) -> Json:
        if self._options.no_build or self._promotion is not None:
            return {}
        return self._selected_entries(replace(stack, services=[one for one in stack.services if not one.is_published]))


def _build_of(spec: ServiceSpec) -> str:
    return spec.task_template.container_spec.labels.get(IMAGE_ID, "")


def _read_networks_and_nodes(client: Client) -> tuple[list[Network], list[NodeView]]:
    read_networks = partial(client.get, "/networks", list[Network])
    read_nodes = partial(client.get, "/nodes", list[NodeView])
    with client.read_ahead([read_networks, read_nodes]):
        return read_networks(), read_nodes()


def _fit_to_nodes(
    lookups: ImageLookups, stack: Stack, current: Mapping[str, Deployed], networks: list[Network]
) -> list[str]:
    """Changes the specs, and returns warnings. Raises InvalidArgument for a subnet that would cut tasks off."""
    client, nodes = lookups.client, stack.nodes
    refusals, notes = hostnetworks.check_subnets(stack, networks)
    if refusals:
        raise refusal("", refusals)
    availability = {node.id: node.spec["Availability"] for node in nodes}
    placed = hostnetworks.constrain_to_manager(client, stack, current, stack.this_node, availability)
    if placed and client.target.is_substitute:
        what = "would get the host's network of another manager than that of the context"
        raise refusal("", [f"{name} {what}. {substitute.ADVICE}" for name in placed])
    checks = images.health_checks(lookups, stack, current)
    for service in stack.services:
        service.may_complete = service.restarts_by_default and not differences.is_server(service.spec, checks)
    return [*notes, *differences.find_warnings(stack, current, len(nodes), checks)]


def _check_references(
    client: Client, stack: str, services: Collection[str], config: Json, current: Mapping[str, Deployed]
) -> list[str]:
    """A copy of a stack must not use the original's passwords. Returns warnings for the services that already do."""
    refused, notes = [], []
    for key, label_references in references_in(config).items():
        if key not in services:
            continue
        name = service_name(stack, key)
        for reference in label_references:
            other, own = references.find_other_stack(stack, reference, config)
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


def _find_orphans(project: Project, stack: str, others: set[str]) -> list[str]:
    """A service of a profile that is not enabled is still in the file."""
    return sorted(others - {service_name(stack, key) for key in project.all_services()}) if others else []


def is_on_manager(client: Client, info: SystemInfo) -> bool:
    return client.target.is_local and info.name == socket.gethostname()  # a socket can be forwarded


def describe_workstation(
    client: Client, project: Project, info: SystemInfo, stack: str, snapshot: Snapshot, options: FileOptions
) -> Workstation:
    is_manager = is_on_manager(client, info) and not options.no_project_mounts
    specs = {name: service.spec for name, service in snapshot.services.items()}
    mounts = (mount for spec in specs.values() for mount in spec.task_template.container_spec.mounts)
    return Workstation(
        read=project.read,
        variable=project.get_variable,
        is_project_path=project.is_project_path,
        copy_of=cache(partial(_copy_from_project, project)),
        is_manager=is_manager,
        copies_writable=options.copy_project_mounts,
        writable_copies=origin.find_writable_copies(snapshot.history),
        drops_unsupported=options.ignore_unsupported,
        bound=frozenset(mount.source for mount in mounts if mount.type == "bind" and is_manager),
        versioning=snapshot.versioning,
        paths=describe_paths(client, project, stack, specs),
    )


def _copy_from_project(project: Project, path: str) -> Copy | None:
    """A stored file has no owner or mode of its own, so it gets those of a secret."""
    data = project.copy_source(path)
    if data is None:
        return copy_of(path, project.stored_files_in(path))
    return Copy(data=data or b"\n", mode=0o444, is_private=True)


def _translate_selected(
    name: str, config: Json, workstation: Workstation, notes: list[str], options: FileOptions
) -> Stack:
    """The selected services. Adds to `notes`."""
    stack, findings = translate(name, config, workstation)
    named = {service_name(name, key) for key in options.services or config["services"]}
    for service in stack.services:
        service.force = options.force_recreate and service.spec.name in named
    chosen = named if options.no_deps else selection.with_dependencies(stack, named)
    for key in config["services"]:
        if service_name(name, key) not in chosen:
            findings.forget(f"services.{key}")
    if findings.data_loss:
        entries = findings.data_loss + ([] if options.ignore_unsupported else findings.unsupported)
        advice = "Change the file. --ignore-unsupported does not drop a writable mount, because its data would be lost"
        raise refusal(", because a swarm cannot apply these keys", entries, advice)
    if findings.unsupported and not options.ignore_unsupported:
        advice = "Change the file, or deploy without them: --ignore-unsupported"
        raise refusal(", because a swarm cannot apply these keys", findings.unsupported, advice)
    notes += [*findings.notes, *(f"{finding} (ignored)" for finding in findings.unsupported)]
    stack.is_awaited = not options.detach
    stack.allows_unknown_labels = options.allow_unknown_labels
    stack.unselected = [service.spec for service in stack.services if service.spec.name not in chosen]
    return selection.select_services(stack, chosen)
