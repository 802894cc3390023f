"""Makes and prints the plan of a deployment, a rollback, or the restore after a failure."""

from collections.abc import Collection, Mapping, Sequence
from functools import partial

from msgspec.structs import replace

from api.client.client import Client
from api.rules.wording.hints import describe_accepted
from api.types.dataplan import DataPlan, DataRequest, DataService, RefusalCode
from api.types.labels import CANARY
from api.types.site import SiteReport
from api.types.stacks import Result
from api.types.swarm import PinnedImage, ServiceSpec
from api.types.swarm_views import TaskView
from api.types.volumeviews import Images
from cli import output
from cli.swarm.common.compose import contains_home
from cli.swarm.common.services import tasks_of
from cli.swarm.deploy.lock import history_of
from cli.swarm.deploy.masking import select_private
from cli.swarm.deploy.model import IMAGE_ID, File, Stack, StackService
from cli.swarm.deploy.notes import Loss, Removal, digest_note, group_notes
from cli.swarm.deploy.options import Options
from cli.swarm.deploy.origin import describe_lost_commits
from cli.swarm.deploy.plan import (
    copycommands,
    dataplan,
    plantext,
    replacement,
    safeguards,
    sharedhosts,
    stopped,
    substitute,
    withdrawals,
)
from cli.swarm.deploy.plan.changes import Comparison, list_first_reads
from cli.swarm.deploy.plan.plan import Plan
from cli.swarm.deploy.plan.revert import Present, Revert
from cli.swarm.deploy.plan.withdrawals import BACKED_UP, DISPOSED, Withdrawal
from cli.swarm.deploy.refusals import refusal
from cli.swarm.deploy.swarm import Deployed, specs_outside
from cli.swarm.deploy.translate import images
from cli.swarm.deploy.translate.projectpaths import is_tracked_text


class Planner:
    """Plans the changes of one stack, and collects the warnings that are printed with the plan."""

    def __init__(self, client: Client, name: str, options: Options) -> None:
        self._client = client
        self._name = name
        self._options = options
        self.rollback_to = 0
        """The revision to which it returns."""
        self.declared_in = 0
        """Without a file and a rollback: the revision whose file declares the services, for the checks of data."""
        self.data_request = DataRequest()
        self.notes: list[str] = []
        """About what this deployment does. Printed together with the next ones, before the plan."""
        self.standing_notes: list[str] = []
        """About the file or the swarm. Their cause lasts, so they are not repeated."""
        self.losses: list[Loss] = []
        """The printed warnings of that kind."""
        self.known_warnings: set[str] | None = None
        """The digests of those of the last deployment. None: no file is deployed."""
        self.warnings: list[str] | None = None
        """The digests to store with this one."""
        self.withdrawals: list[Withdrawal] = []
        self.lost_commits: list[str] = []
        """The live commits that the deployed one lacks."""
        self.newer_commits: list[str] = []
        """The plan's lines in their place, if git cannot list them."""
        self.has_later_files = False
        """The Compose files are committed, and are later versions of the committed ones that the stack runs."""
        self.lost_files: list[str] = []
        """The private files that the services lose from copied directories."""
        self.restricted_files: list[str] = []
        """The copied files that not every user can read any more."""
        self.hidden_files: list[str] = []
        """Sentences about the changed files of builds that anonymous volumes hide."""
        self.lost_safeguards: list[str] = []
        """The protections and backup schedules that a user's rollback removes or loosens, as clauses."""
        self.removed_safeguards: list[str] = []
        """Those that the deployment of a file removes or loosens."""
        self.lost_outbound: list[str] = []
        """The services on internal networks whose tasks lose the outbound access that a port or route has given."""
        self.private_values: set[str] = set()
        """As in `Plan`. The contents of the stack's secrets are added to them."""
        self.successions: dict[str, replacement.Succession] = {}
        """By name, the services that the last plan removes to make way for others."""

    def plan(
        self,
        stack: Stack,
        current: Mapping[str, Deployed],
        removed: Sequence[str],
        removed_last: Sequence[str] = (),
        *,
        orphans: Sequence[str] = (),
        is_restore: bool = False,
    ) -> Plan:
        """Places the services, and prints the plan. Raises ShoalError if any part of it cannot be carried out.

        `removed`: the services that may be removed before the rollout. `orphans`: the present services that are not in
        the file, whether they are removed or not. `is_restore`: it undoes a deployment that has just failed.
        """
        leaving = sorted({*orphans, *removed, *removed_last})
        self.data_request = self._describe_data(stack, leaving, [*removed, *removed_last], is_restore=is_restore)
        request_data = partial(dataplan.request_plan, self._client, stack.name, self.data_request)
        try:
            with self._client.read_ahead([request_data, *list_first_reads(self._client, stack)]):
                data = self._apply_data(stack, request_data())
                heirs = dataplan.find_heirs(data, stack)
                first, last = self._order_removals(stack, current, heirs, removed, removed_last, is_restore=is_restore)
                self._refuse_data(data, stack, dataplan.order_handovers(data, stack, current))
                changes, refusals, notes = self._checked_changes(stack, current, first, last)
            if refusals:
                early = replacement.refused_together(stack, current, [name for name in last if name in removed])
                if early:
                    self.successions |= early
                    last = [name for name in last if name not in early]
                    changes, refusals, notes = self._checked_changes(stack, current, [*first, *early], last)
            lines = list(changes.lines)
            if lines:
                lines += dict.fromkeys(line for service in stack.services for line in service.plan_lines)
                lines += plantext.merge_node_lines(data.lines)
            if not is_restore:
                refusals += stopped.list_refusals(changes, data.handovers)
                if self._client.target.is_substitute:
                    refusals += substitute.list_refusals(stack, current, data.locations)
                present = {name: service.spec for name, service in current.items()}
                self.withdrawals = withdrawals.find(present, changes.changed_specs(), changes.removed_names)
                self.withdrawals += self._find_disposed(present, changes)
                if stack.is_from_file:
                    self.removed_safeguards = self._list_removed_safeguards(present, changes)
                self._note_other_stacks(changes)
                lines += [withdrawal.plan_line for withdrawal in self.withdrawals]
                if not lines:
                    self.lost_commits, self.newer_commits = [], []
                lines += describe_lost_commits(self.lost_commits) or self.newer_commits
                self._require_successor_images(current)
                self._note_outages(stack, current, changes.changed, set(orphans) - set(changes.removed_names))
                self.notes += replacement.skipped_canaries(stack, current, sorted(changes.removed_names))
            self.standing_notes += notes
        finally:
            self._collect_warnings()
        for line in lines:
            output.print_line(line)
        if refusals:
            raise refusal("", refusals)
        names = [service.spec.name for service in stack.services]
        taken_over = {name: set(data.gained.get(name, ())) for name in names}
        givers = {name: dataplan.find_givers(data, stack, name) for name in names}
        self.private_values |= select_private(("", file.spec.data) for file in stack.files if file.kind == "secret")
        changes = replace(changes, private_values=frozenset(self.private_values), has_read_file=stack.is_from_file)
        return replace(changes, lines=lines, taken_over=taken_over, givers=givers, locations=data.locations)

    def _list_removed_safeguards(self, present: Mapping[str, ServiceSpec], changes: Plan) -> list[str]:
        """A service that `--prune` removes needs no second consent, and other passwords are still a protection."""
        planned = {name: spec for name, spec in present.items() if name not in changes.removed_names}
        planned |= {spec.name: spec for spec in changes.changed_specs()}
        clauses = safeguards.list_lost_protections(list(planned.values()), present, with_other_passwords=False)
        unscheduled = [gone.subject for gone in self.withdrawals if gone.what == BACKED_UP and gone.service in planned]
        clauses = [*clauses, *(f"the backups of {gone.subject}" for gone in self.withdrawals if gone.what == DISPOSED)]
        return clauses + [f"the backup schedule of {name}" for name in unscheduled]

    def _find_disposed(self, present: Mapping[str, ServiceSpec], changes: Plan) -> list[Withdrawal]:
        paths = {path for service in changes.stack.services for path in service.project_paths}
        ignored = {path for path in paths if contains_home(path) or is_tracked_text(path)}
        disposed = withdrawals.find_disposed(present, changes.changed_specs(), ignored)
        # A site without a repository has no backups to lose.
        return disposed if disposed and self._client.get("/swarm/site", SiteReport).snapshot else []

    def _note_other_stacks(self, changes: Plan) -> None:
        """Says which of them serve a host name that this one gives up, takes over or redirects to."""
        changed = changes.changed_specs()
        if not sharedhosts.may_be_shared(self.withdrawals, changed):
            return
        others = specs_outside(self._client, self._name)
        self.withdrawals = [sharedhosts.with_server(withdrawal, others) for withdrawal in self.withdrawals]
        self.notes += sharedhosts.describe_remaining_paths(changed, others)
        self.notes += sharedhosts.describe_redirects(changed, others)

    def warn(self, notes: Sequence[str]) -> None:
        """Prints warnings of the plan. None of a loss passes without becoming a question."""
        self.losses += [note for note in notes if isinstance(note, Loss)]
        output.warn(*group_notes(notes))

    def _collect_warnings(self) -> None:
        standing, known = list(filter(None, self.standing_notes)), self.known_warnings
        if known is not None:
            self.warnings = sorted({*(self.warnings or ()), *map(digest_note, standing)})
        self.warn([*(note for note in standing if digest_note(note) not in (known or ())), *self.notes])
        self.notes, self.standing_notes, self.known_warnings = [], [], None

    def _describe_data(self, stack: Stack, leaving: list[str], removed: list[str], *, is_restore: bool) -> DataRequest:
        return DataRequest(
            services=[
                DataService(
                    spec=service.spec,
                    project_paths=service.project_paths,
                    home_paths=list(filter(contains_home, service.project_paths)),
                    tracked_files=list(filter(is_tracked_text, service.project_paths)),
                    external_volumes=service.external_volumes,
                )
                for service in stack.services
            ],
            unselected=stack.unselected,
            leaving=leaving,
            removed=removed,
            rollback_to=self.rollback_to or self.declared_in,
            is_restore=is_restore,
            allow_empty=self._options.allow_empty_volumes,
            allow_empty_volumes=self._options.empty_volumes,
        )

    def _apply_data(self, stack: Stack, data: DataPlan) -> DataPlan:
        """Puts the managers' placement into the specs. Returns their plan with the user's consents."""
        if self._options.return_to_data:
            self.data_request = dataplan.with_returns(self.data_request, data, self._options.return_to_data)
            data = dataplan.request_plan(self._client, stack.name, self.data_request)
        self.data_request.allow_empty_volumes = [*self.data_request.allow_empty_volumes, *data.harmless]
        dataplan.apply_placements(data, stack)
        self.notes += [
            Removal(text) if text in data.losses else text for text in data.warnings if text not in data.standing
        ]
        self.standing_notes += data.standing
        return data

    def _order_removals(
        self,
        stack: Stack,
        current: Mapping[str, Deployed],
        heirs: Mapping[str, list[StackService]],
        removed: Sequence[str],
        removed_last: Sequence[str],
        *,
        is_restore: bool,
    ) -> tuple[list[str], list[str]]:
        """The services to remove before the rollout, and after it."""
        names = [*removed, *removed_last]
        candidates = [name for name in names if name in removed or name in heirs or is_restore]
        self.successions = replacement.find_successions(stack, current, candidates, heirs)
        first = set(self.successions)
        for name in removed:
            spec = current[name].spec
            is_unused = replacement.is_periodic_or_job(spec) or replacement.is_outranked_on_all_routes(
                spec, stack, current
            )
            is_replaced = bool(replacement.services_on_routes_of(spec, stack))
            # With --detach, nobody is left to remove it later.
            if is_unused or not replacement.keeps_serving(spec, stack) or is_restore or self._options.detach:
                first.add(name)
            if self._options.detach and is_replaced and not is_unused and name not in self.successions:
                self.notes.append(f"{name}: is removed at once because of --detach. Expect an outage")
        return [name for name in names if name in first], [name for name in names if name not in first]

    def _checked_changes(
        self, stack: Stack, current: Mapping[str, Deployed], first: Sequence[str], last: Sequence[str]
    ) -> tuple[Plan, list[str], list[str]]:
        """Also returns what the managers would refuse, and warnings."""
        labels = {name: replacement.outranking_labels(current[name].spec, stack, current) for name in last}
        priorities = {name: labels[name] for name in last if labels[name]}
        draft = Plan(stack=stack, current=current, removed_first=first, removed_last=last, priorities=priorities)
        comparison = Comparison(self._client, draft)
        return *comparison.check(show_values=self._options.show_values), comparison.notes

    def _note_outages(
        self, stack: Stack, current: Mapping[str, Deployed], changed: Collection[str], staying: Collection[str]
    ) -> None:
        """`staying`: the services that are not in the file, and are not removed."""
        for name, (reason, successors) in self.successions.items():
            # A successor that runs already, and stays as it is, does not wait for the removal.
            if listed := ", ".join(service.spec.name for service in successors if service.spec.name in changed):
                self.notes.append(f"{name}: is removed before {listed} can start, because {reason}. Expect an outage")
        for name in sorted(staying):
            if outranked := replacement.find_outranked(current[name].spec, stack):
                self.notes.append(f"{name}: has a higher priority, and gets the requests of {', '.join(outranked)}")

    def _require_successor_images(self, current: Mapping[str, Deployed]) -> None:
        """A service is removed before its successor exists, so its node cannot get the new image beforehand."""
        reasons = []
        for name, (_, successors) in self.successions.items():
            present = current[name].spec.task_template.container_spec.image
            for service in successors:
                container = service.spec.task_template.container_spec
                if service.build or IMAGE_ID in container.labels or container.image == present:
                    continue
                if reason := images.why_unavailable(self._client, container.image):
                    reasons.append(
                        f"{service.spec.name}: replaces {name}, but no node can get {container.image}: {reason}"
                    )
        if reasons:
            raise refusal("", reasons, "Check the image's name. If its registry needs a login, run docker login")

    def _refuse_data(self, data: DataPlan, stack: Stack, cycles: Sequence[str]) -> None:
        by_code = {code: [refusal for refusal in data.refusals if refusal.code is code] for code in RefusalCode}
        if writers := [*(refusal.text for refusal in by_code[RefusalCode.SECOND_WRITER]), *cycles]:
            raise refusal(", because data would get a second writer", writers)
        if by_code[RefusalCode.NO_NODE]:
            raise refusal("", [refusal.text for refusal in by_code[RefusalCode.NO_NODE]])
        risks = [f"{service.spec.name}: {text}" for service in stack.services for text in service.risks]
        if self._options.allow_empty_volumes:
            self.notes += [describe_accepted(risk) for risk in risks]
        elif risks or data.refusals:
            advice = dataplan.format_advice(data.refusals, has_other_risks=bool(risks))
            texts = [*(refusal.text for refusal in data.refusals), *risks]
            commands = copycommands.format_commands(stack.name, data.refusals)
            raise refusal(", because these services might start without their data", texts, *commands, advice)

    def plan_return(
        self,
        specs: Sequence[ServiceSpec],
        current: Mapping[str, Deployed],
        scaled: Collection[str],
        exempt: Collection[str] = (),
        *,
        is_restore: bool = False,
        new_files: Sequence[File] = (),
    ) -> Plan:
        """Plans the return to earlier specs of the whole stack.

        `scaled`: see `revert.Present`. `exempt`: the services that keep their present specs. `new_files`: the
        secrets and configs of the specs that may not exist yet.
        """
        tasks = {name: tasks_of(self._client, service.id) for name, service in current.items()}
        states = {name: [task.status.state for task in service_tasks] for name, service_tasks in tasks.items()}
        history = history_of(self._client, self._name)
        present = Present(
            specs={spec.name: spec for spec in history.present},
            running={name for name, task_states in states.items() if "running" in task_states},
            down={name for name, service_tasks in tasks.items() if _is_down(service_tasks)},
            completed={name for name, task_states in states.items() if task_states[-1:] == ["complete"]},
            scaled=scaled,
            changing={name for name, service in current.items() if _is_changing(service) and not is_restore},
            deployed=[revision.services for revision in history.revisions if revision.result == Result.SUCCEEDED],
        )
        specs = [spec for spec in specs if spec.name not in exempt]
        specs += [spec for name, spec in present.specs.items() if name in exempt]
        guarded = safeguards.with_present_safeguards(specs, present.specs)
        revert = Revert(self._name, guarded, present, new_files)
        self.notes += revert.notes
        changes = self._plan_revert(revert, current, is_restore=is_restore)
        kept = safeguards.list_kept(specs, present.specs)
        if is_restore:
            output.warn(f"the rollback keeps {', '.join(kept)}" if kept else "")
            return changes
        lost = safeguards.list_lost_protections(guarded, present.specs)
        if kept and changes.lines:
            again = f"shoal rollback {self._name} {self.rollback_to}"
            output.warn(f"the rollback keeps {', '.join(kept)}. To remove that too, run {again} afterwards")
        elif kept:  # nothing else would change, so the user can only mean these, such as a wrong allow list
            exact = Revert(self._name, specs, present, new_files)
            self.notes += [note for note in exact.notes if note not in revert.notes]
            changes = self._plan_revert(exact, current, is_restore=False)
            lost += kept
        lost += [f"the backup schedule of {gone.subject}" for gone in self.withdrawals if gone.what == BACKED_UP]
        lost += [f"the backups of {gone.subject}" for gone in self.withdrawals if gone.what == DISPOSED]
        self.lost_safeguards = list(dict.fromkeys(lost))
        return changes

    def _plan_revert(self, revert: Revert, current: Mapping[str, Deployed], *, is_restore: bool) -> Plan:
        self._require_builds(revert.new_builds)
        return self.plan(revert.stack, current, revert.removed_first, revert.removed_last, is_restore=is_restore)

    def _require_builds(self, builds: Mapping[str, PinnedImage]) -> None:
        """`builds`: by service. No registry has them, so a task would be stopped for one that cannot start."""
        if not builds:
            return
        body = Images(images=sorted({image for build in builds.values() for image in build.images}))
        missing = set(self._client.post("/swarm/missing-images", Images, body).images)
        gone = [
            f"{name}: no node that is up has its image {build.id}"
            for name, build in builds.items()
            if missing >= set(build.images)
        ]
        if gone:
            raise refusal("", gone, "Deploy that version from the Compose file, which builds the image again")


def _is_changing(service: Deployed) -> bool:
    """A canary that waits counts as an update too, but a rollback that includes its service would promote it."""
    return service.update_state in ("updating", "rollback_started") and CANARY not in service.spec.labels


def _is_down(tasks: Sequence[TaskView]) -> bool:
    states = [task.status.state for task in tasks if task.desired_state in ("ready", "running")]
    return bool(states) and "running" not in states
