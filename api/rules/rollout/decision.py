"""What the parts of `decide.py` share: one observation, the questions about it, and the exit of a failure. Pure."""

from collections.abc import Collection, Iterable, Sequence
from typing import Final

from api.rules.rollout.addresses import Address
from api.rules.rollout.reasons import Code, Reason
from api.rules.rollout.state import Ask, DeploymentState, Fail, Observations, Question, Stage
from api.types.progress import Phase
from api.types.takeover import Restoration

FIRST_START_S: Final = 60.0
"""A new service may exit, or give errors, for this long after the deployment's other new services have started. Many
programs do until their database accepts connections, and a database without a health check counts as running before."""


class Unanswered(Exception):
    def __init__(self, ask: Ask) -> None:
        self.ask = ask


class Decision:
    """One call of `decide`. The functions that get it change its state."""

    def __init__(self, state: DeploymentState, seen: Observations, now: float) -> None:
        self.state, self.seen, self.now = state, seen, now
        self.terms, self.facts = state.terms, state.terms.services
        self.is_read_back = seen.has_read_all and state.stage is Stage.ROLLOUT and self.is_all_finished()

    def ask(self, question: Question, name: str) -> bool:
        if (question, name) not in self.seen.answers:
            raise Unanswered(Ask(question, name))
        return self.seen.answers[question, name]

    def fail(
        self,
        reasons: Sequence[Reason],
        returning: Iterable[str] = (),
        *,
        spared: Collection[str] = (),
        broken: Sequence[Address] = (),
        is_late: bool = False,
    ) -> Fail:
        """The one exit of every failure. `spared`: the services that must not be stopped now."""
        state = self.state
        if self.terms.is_atomic and state.stage is not Stage.RECHECK:
            # It restores all services, and one without a health check is live while it may still upgrade its files.
            live = [name for name in self.list_in_phase(Phase.READY, Phase.DONE) if not self.has_crashed(name)]
            upgrading = [name for name in live if self.facts[name].may_upgrade_files and self.is_changing_data(name)]
            spared = {*spared, *upgrading}
        if state.stage is not Stage.RECHECK:
            has_timed_out = is_late or (state.stage is Stage.ADDRESSES and self.now > state.addresses_deadline)
            state.recheck_deadline = self.now + (0 if has_timed_out else self.terms.timeout_s)
        left = [
            Reason(Code.LEFT_RUNNING, {"service": name})
            for name in sorted(spared)
            if self.facts[name].has_earlier_version
        ]
        # The predecessor of a renamed database would be a second writer.
        spared = {*spared, *(old for name in spared for old in self.facts[name].upgraded_predecessors)}
        state.stage, state.returning = Stage.RESTORATION, frozenset(returning).difference(spared)
        # An unchanged service is finished also if it does not run.
        running = (
            name for name, seen in self.seen.services.items() if seen.is_awaited or seen.progress.phase is Phase.DONE
        )
        passed = {name for name in running if state.services[name].phase is Phase.DONE and not self.has_crashed(name)}
        restoration = Restoration(
            returning=sorted(state.returning),
            left_starting=sorted(spared),
            serving=sorted(name for name, service in state.services.items() if service.running),
            ready=sorted(passed),
        )
        return Fail(
            reasons=[*reasons, *left],
            restoration=restoration,
            addresses={address.name: address.state for address in broken},
            steady=frozenset(name for name in passed if state.services[name].is_finished),
            is_late=is_late,
        )

    def list_in_phase(self, *phases: Phase) -> list[str]:
        return [name for name, service in self.state.services.items() if service.phase in phases]

    def is_all_finished(self) -> bool:
        services = self.state.services
        is_all_known = self.seen.is_all_sent and services.keys() == self.seen.services.keys()
        return is_all_known and all(service.is_finished for service in services.values())

    def list_migrating(self) -> list[str]:
        """Returns the services whose starting task may be migrating or recovering its data. One that listens on another
        port than its route names has finished its start, unless its data still changes."""
        names = []
        for name in self.list_in_phase(Phase.WORKING):
            seen = self.seen.services[name]
            if not (seen.is_awaited and seen.progress.starting and self.facts[name].has_data):
                continue
            listens_elsewhere = all(task.status.port_check and task.status.listens for task in seen.progress.starting)
            if not listens_elsewhere or self.ask(Question.CHANGES_DATA, name):
                names.append(name)
        return names

    def is_worker(self, name: str) -> bool:
        """Whether nothing suggests that it takes requests."""
        seen, facts = self.seen.services.get(name), self.facts[name]
        return seen is not None and facts.may_be_worker and not seen.has_listened

    def is_compared(self, address: Address) -> bool:
        return address.name in self.terms.worked

    def list_dependencies(self, address: Address) -> frozenset[str]:
        owner = self.facts.get(address.service)
        return frozenset() if owner is None else owner.dependencies

    def has_crashed(self, name: str) -> bool:
        service, facts = self.state.services[name], self.facts[name]
        replicas = max(service.most_running, facts.replicas, len(service.crashes))
        return len(service.crashes) > facts.max_failure_ratio * replicas

    def is_changing_data(self, name: str) -> bool:
        facts, service = self.facts.get(name), self.state.services.get(name)
        if facts is None or not (facts.has_data and facts.is_suspect) or (service is not None and service.is_quiet):
            return False
        return self.ask(Question.CHANGES_DATA, name)

    def is_data_untouched(self, name: str) -> bool:
        """Whether the earlier version would find its data as it has left it."""
        facts = self.facts[name]
        # No search shows what the rollback's own stop will write. Redis saves its new format only then.
        if facts.has_database_image and facts.may_upgrade_files:
            return False
        return not facts.is_inherited and self.ask(Question.UNTOUCHED_DATA, name)

    def counts_crashes(self) -> bool:
        return any(self.facts[name].counts_crashes for name in self.state.services)
