"""Creates or updates one service of a plan, also if responses are lost or other commands change it."""

import contextlib
import itertools
from collections.abc import Callable, Sequence
from functools import partial
from typing import Final

import msgspec
from msgspec.structs import replace

from api.client.client import Client
from api.errors import Conflict, Internal, InvalidArgument, NotFound, OutOfSequence, ShoalError, Unavailable
from api.rules.rollout.excuses import has_unplaced_replica, needs_restart, take_baseline
from api.rules.rollout.reasons import Line
from api.rules.rollout.templates import is_same_template
from api.types.labels import CANARY, SCHEDULE
from api.types.progress import Baseline, ProgressRequest
from api.types.servicestatus import PlannedChange, PlannedResult, PlanRequest, ServiceReport
from api.types.swarm import ServiceSpec
from api.types.swarm_views import ServiceCreated, ServiceView, TaskView
from cli.swarm.common.logins import auth_header
from cli.swarm.common.retry import apply_once, call_with_retries
from cli.swarm.common.services import has_completed
from cli.swarm.deploy.apply.failure import Explained
from cli.swarm.deploy.apply.readback import changes_by_others, describe_deviations, with_changes_since
from cli.swarm.deploy.model import IMAGE_ID, StackService, written_sources_by_path
from cli.swarm.deploy.options import Options
from cli.swarm.deploy.plan.plan import Plan
from cli.swarm.deploy.progress import is_rolled_back, is_stuck, job_iteration_of, read_state
from cli.swarm.deploy.swarm import read_existing, services_of, to_deployed

TRIES: Final = 5

State = tuple[ServiceReport, list[TaskView], ServiceView]


class Watch(msgspec.Struct, frozen=True, kw_only=True):
    """A service that a deployment has sent, or leaves as it is."""

    id: str
    change: ProgressRequest
    planned: ServiceSpec
    """As the managers store it."""
    sent: bool
    restarts_by_default: bool = False
    """As in `StackService`. Set only for a new service."""
    has_listened: bool = False
    """This and the next are as in `Seen`."""
    is_awaited: bool = True


class _Update(msgspec.Struct):
    spec: ServiceSpec
    planned: ServiceSpec
    """`spec` as the managers store it."""
    before: ServiceView
    headers: dict[str, str]
    built: bool
    may_be_stored: bool = False
    """A request has had no clear result."""


class Submitter:
    def __init__(self, client: Client, plan: Plan, confirm: Callable[[], None], options: Options) -> None:
        """`confirm` is called before each change, and raises an error to prevent it."""
        self._client = client
        self.plan = plan
        self.confirm = confirm
        self._send_logins = options.with_registry_auth
        self._ignore_majority = options.ignore_majority
        self._given_up_paths = {place for place in options.empty_volumes if place.startswith("/")}
        self.submitted: dict[str, ServiceSpec] = {}
        """The specs that were sent, as the managers store them. A request may have been lost."""

    def is_planned(self, name: str) -> bool:
        """Whether the plan sends the service. Any other one is sent only if it turns out to need a restart."""
        return name in self.plan.changed or name not in self.plan.current or self._send_logins

    def read_states(self, names: Sequence[str]) -> dict[str, State]:
        """Of existing services, at once. They are outdated once anything is sent or awaited."""
        reads = {name: partial(self._read_state, self.plan.current[name].id) for name in names}
        return call_with_retries(partial(read_existing, self._client, reads))

    def _read_state(self, identifier: str) -> State:
        read_tasks, read_view = partial(read_state, self._client, identifier), partial(self._fetch_service, identifier)
        with self._client.read_ahead([read_tasks, read_view]):
            return *read_tasks(), read_view()

    def submit(self, service: StackService, state: State | None = None) -> Watch:
        """Creates or updates the service if it needs that. Raises InvalidArgument if the managers refuse it. `state`:
        from `read_states`."""
        spec = self.plan.spec(service)
        headers = auth_header(spec.task_template.container_spec.image) if self._send_logins else {}
        if spec.name in self.plan.current:
            return self._submit_existing(service, spec, headers, state)
        identifier = apply_once(
            partial(self._create, spec, headers, built=service.build), partial(self._find, spec.name)
        )
        planned = call_with_retries(partial(self._as_stored, identifier, spec, built=service.build))
        self.submitted[spec.name] = planned
        view = call_with_retries(partial(self._fetch_service, identifier))
        self._check_stored(service, view, planned, None, sent=True)
        change = ProgressRequest(
            template=view.spec["TaskTemplate"], iteration=job_iteration_of(view), sent=True, baseline=Baseline()
        )
        return Watch(
            id=identifier,
            change=change,
            planned=planned,
            sent=True,
            restarts_by_default=service.restarts_by_default and not service.may_complete,
        )

    def _submit_existing(
        self, service: StackService, spec: ServiceSpec, headers: dict[str, str], state: State | None
    ) -> Watch:
        current, changed = self.plan.current[spec.name], self.plan.changed
        report, tasks, before = state or call_with_retries(partial(self._read_state, current.id))
        baseline = take_baseline(
            report,
            replaces_tasks=spec.name in self.plan.replaced,
            awaits_members=self._ignore_majority or not changed,
        )
        reads: list[Callable[[], object]] = [] if baseline.keeps_tasks else [partial(is_stuck, self._client, before)]
        if spec.name in changed:  # a stuck service gets another spec, whose first request discards these responses
            as_stored = partial(self._as_stored, current.id, spec, built=service.build)
            reads += [as_stored, partial(self._fetch_service, current.id), self.confirm]
        with self._client.read_ahead(reads):
            return self._update_if_needed(service, spec, headers, (report, tasks, before), baseline)

    def _update_if_needed(
        self, service: StackService, spec: ServiceSpec, headers: dict[str, str], state: State, baseline: Baseline
    ) -> Watch:
        current, changed = self.plan.current[spec.name], self.plan.changed
        report, tasks, before = state
        if baseline.keeps_tasks:
            stuck = needs_restart(report, tasks, changes_others=bool(changed))
        else:
            stuck = call_with_retries(partial(is_stuck, self._client, before))
        # The file may have got `restart: always` since, which changes no spec.
        if self.plan.stack.is_from_file and not service.may_complete and has_completed(before, tasks):
            stuck, baseline = True, Baseline(exists=True)
        # Giving up a missing directory changes no spec either, and the user expects the service to run afterwards.
        if report.waiting and not self._given_up_paths.isdisjoint(written_sources_by_path(spec).values()):
            stuck, baseline = True, Baseline(exists=True)
        # A deployment that changes nothing is run in order to complete an earlier one, or to restart a service.
        is_retry = not changed and (stuck or has_unplaced_replica(report, tasks))
        is_awaited = not baseline.keeps_tasks or spec.mode != current.spec.mode or is_retry
        if is_retry or (stuck and is_awaited):
            baseline = Baseline(exists=True)
        if stuck and not spec.mode.is_job:
            task = spec.task_template
            spec = replace(spec, task_template=replace(task, force_update=task.force_update + 1))
        sent = spec.name in changed or stuck or (bool(headers) and not spec.mode.is_job)
        planned, view = current.spec, before
        if sent:
            planned = call_with_retries(partial(self._as_stored, current.id, spec, built=service.build))
            view = self._update(_Update(spec, planned, before, headers, service.build))
        self._check_stored(service, view, planned, before, sent=sent)
        change = ProgressRequest(
            template=view.spec["TaskTemplate"],
            iteration=job_iteration_of(view),
            old_tasks=[task.id for task in tasks],
            # If an earlier deployment's update was still under way, its result is that of this deployment.
            sent=sent or current.update_state == "updating",
            baseline=baseline if is_awaited else None,
        )
        return Watch(
            id=current.id,
            change=change,
            planned=planned,
            sent=sent,
            has_listened=report.listens,
            is_awaited=is_awaited,
        )

    def _check_stored(
        self, service: StackService, view: ServiceView, planned: ServiceSpec, before: ServiceView | None, *, sent: bool
    ) -> None:
        """Raises InvalidArgument if the managers have stored something else. Also promotes a version that needs no
        canary."""
        if service.build and sent:
            _check_build(view)
        # A rollback that changes only labels or the count must not promote a canary that was waiting before it.
        has_new_template = before is None or not is_same_template(
            view.spec["TaskTemplate"], before.spec["TaskTemplate"]
        )
        if not self.plan.stack.is_from_file and CANARY in service.spec.labels and has_new_template:
            with contextlib.suppress(Conflict):  # no canary waits
                call_with_retries(partial(self._client.request, "POST", f"/services/{view.id}/promote"))
        if not is_rolled_back(view):
            self.require_planned(view, planned)

    def _as_stored(self, identifier: str, spec: ServiceSpec, *, built: bool) -> ServiceSpec:
        """The spec in the form in which the managers store it. Raises InvalidArgument if they would refuse it."""
        body = msgspec.to_builtins(spec)
        change = PlannedChange(verb="update", kind="services", ref=identifier, body=body, local_image=built)
        (result,) = self._client.post("/swarm/plan", list[PlannedResult], PlanRequest(changes=[change]))
        if result.after is not None:
            return result.after
        raise InvalidArgument(f"cannot update service {spec.name}: {result.error}")

    def _find_deviations(self, view: ServiceView, planned: ServiceSpec) -> list[str]:
        current = self.plan.current.get(planned.name)
        return describe_deviations(to_deployed(view).spec, planned, current.spec if current is not None else None)

    def require_planned(self, view: ServiceView, planned: ServiceSpec) -> None:
        """Raises InvalidArgument if another command has overwritten the spec."""
        if not (deviations := self._find_deviations(view, planned)):
            return
        heading = Line(f"{planned.name}: failed, another command has changed it. Deploy again")
        raise Explained([heading, *(Line("", line) for line in deviations)])

    def _fetch_service(self, identifier: str) -> ServiceView:
        return self._client.get(f"/services/{identifier}", ServiceView)

    def _create(self, spec: ServiceSpec, headers: dict[str, str], *, built: bool) -> str:
        self.confirm()
        return self._client.post("/services/create", ServiceCreated, spec, headers, localImage=built).id

    def _find(self, name: str) -> str | None:
        deployed = services_of(self._client, self.plan.stack.name).get(name)
        return deployed.id if deployed is not None else None

    def _update(self, update: _Update) -> ServiceView:
        """Sends it until it is stored, and returns the service afterwards. A response can be lost, and the swarm's
        loops and other commands also write to a service, and so change its version."""
        for tries in itertools.count(1):
            try:
                view = call_with_retries(partial(self._send, update))
                break
            except NotFound, Unavailable, Explained:
                raise
            except ShoalError as error:
                if tries == TRIES or not isinstance(error, OutOfSequence):
                    raise InvalidArgument(f"cannot update service {update.spec.name}: {error.message}") from None
        return view or call_with_retries(partial(self._fetch_service, update.before.id))

    def _send(self, update: _Update) -> ServiceView | None:
        """Everything is decided from one read, whose version the request names. Returns the service with the update,
        or None if that read has failed."""
        read = partial(self._fetch_service, update.before.id)
        view = read()
        if update.may_be_stored and self._is_stored(update, view):
            return view
        name, stored = update.spec.name, to_deployed(view)
        planned_from = self.plan.current[name]
        # The update replaces the whole spec, so it would undo changes that the plan has not shown.
        if changes := changes_by_others(stored, planned_from, self.submitted.get(name)):
            raise self._changed_since_plan(name, changes)
        spec = with_changes_since(update.spec, planned_from.spec, stored.spec)
        self.confirm()
        self.submitted[name] = update.planned
        path, version = f"/services/{view.id}/update", view.version.index
        send = partial(
            self._client.request, "POST", path, spec, update.headers, version=version, localImage=update.built
        )
        with self._client.read_ahead([send, read]):
            try:
                send()
            except Unavailable, Internal:
                update.may_be_stored = True
                raise
            except ShoalError:
                if not update.may_be_stored:
                    del self.submitted[name]
                raise
            with contextlib.suppress(ShoalError):  # its error must not repeat the update
                return read()
        return None

    def _changed_since_plan(self, name: str, changes: list[str]) -> Explained:
        stack = self.plan.stack
        advice = "Deploy again to replace this change. To keep it, first add it to the Compose file"
        if stack.is_rollback:
            advice = "Roll back again to replace this change. To keep it, add it to the Compose file and deploy again"
        if stack.is_patch:
            advice = "Run the command again"
        heading = Line(f"{name}: failed, another command has changed it since the plan")
        return Explained([heading, *(Line("", line) for line in changes), Line(advice)])

    def _is_stored(self, update: _Update, view: ServiceView) -> bool:
        """A second update would run a job again, and replace the spec that a rollback returns to."""
        before, planned = update.before, update.planned
        if is_rolled_back(view) and not is_rolled_back(before):
            return True
        if self._find_deviations(view, planned):
            return False
        if planned.mode.is_job and SCHEDULE not in planned.labels:
            return job_iteration_of(view) != job_iteration_of(before)
        # The count may be all that the update changes. A login, which no spec shows, is sent again.
        was, now = self.plan.current[planned.name].spec.mode, to_deployed(view).spec.mode
        is_counted = now != was or now == planned.mode
        return is_counted and to_deployed(view).spec != to_deployed(before).spec


def _check_build(view: ServiceView) -> None:
    """Reads back which build the manager has pinned."""
    planned = view.spec["TaskTemplate"]["ContainerSpec"].get("Labels", {}).get(IMAGE_ID)
    if planned and view.pinned_image and (pinned := view.pinned_image.id) != planned:
        raise InvalidArgument(
            f"{view.spec['Name']} got the image {pinned} instead of {planned}, because another build has taken its "
            "name. Deploy again"
        )
