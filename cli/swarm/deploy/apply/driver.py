"""The loop of a deployment: it observes, asks `decide`, and acts. The client and the leader both run it."""

import sys
import time
from collections.abc import Sequence

from msgspec.structs import replace

from api.client.client import Client, Unreachable
from api.errors import Cancelled, NotFound, ShoalError
from api.rules.rollout import decide, oldtasks
from api.rules.rollout.addresses import Address
from api.rules.rollout.reasons import Code, Reason
from api.rules.rollout.state import Ask, Complete, Observations, Question, Stage, Succeed, Terms, Verdict, Wait
from api.types.progress import Phase
from cli.progress import Progress
from cli.swarm.deploy.apply.display import Display
from cli.swarm.deploy.apply.joboutput import JobOutput
from cli.swarm.deploy.apply.probes import Prober
from cli.swarm.deploy.apply.rollout import Rollout
from cli.swarm.deploy.progress import is_changing_data, is_data_untouched, is_listening


class Driver:
    def __init__(self, client: Client, rollout: Rollout, terms: Terms, prober: Prober | None = None) -> None:
        """`prober`: needed if the terms have addresses."""
        self._client, self._prober = client, prober
        self._jobs = JobOutput(client)
        self.rollout = rollout
        self.state = decide.begin(terms, time.monotonic())
        self.error: ShoalError | None = None
        """The one behind a reason with `Code.ERROR`."""

    def start(self, *, detaches: bool = False) -> Verdict:
        """Carries the plan out. Raises as `run`."""
        try:
            self.rollout.begin()
            if detaches:
                self.rollout.send_all(self.state.terms.timeout_s)
                self.rollout.complete()
                return Succeed()
        except ShoalError as error:
            return self.run(self._observe_error(error))
        return self.run()

    def fail(self, error: ShoalError) -> Verdict:
        """For a rollout that another client has begun. The restoration has to know how far each service is."""
        self._act(Wait())
        return self.run(self._observe_error(error))

    def _observe_error(self, error: ShoalError) -> Observations:
        if isinstance(error, Unreachable | Cancelled) or self.state.stage is Stage.RECHECK:
            raise error
        self.error = error
        return Observations(error=Reason(Code.ERROR, quotation=error.message))

    def run(self, seen: Observations | None = None) -> Verdict:
        """`seen`: what to begin with, as after a restoration. Raises Unreachable: without its manager, the loop knows
        nothing against the new version, and could restore nothing."""
        with Progress(sys.stdout) as progress:
            display = Display(progress, self.rollout)
            seen = self._act(Wait()) if seen is None else replace(seen, services=self.rollout.seen)
            while True:
                self.state, step = decide.decide(self.state, seen, time.monotonic())
                if isinstance(step, Ask):
                    seen = replace(seen, answers={**seen.answers, (step.question, step.service): self._answer(step)})
                    continue
                is_last = not isinstance(step, Wait | Complete)
                display.show_output(self._jobs.read(self.rollout, time.monotonic(), is_last=is_last))
                display.show(self.state, time.monotonic())
                if not isinstance(step, Wait | Complete):
                    return step
                seen = self._act(step)

    def _act(self, step: Wait | Complete) -> Observations:
        try:
            seen = self._observe(step)
        except ShoalError as error:
            seen = self._observe_error(error)
        return replace(seen, services=self.rollout.seen, is_all_sent=not self.rollout.waiting)

    def _observe(self, step: Wait | Complete) -> Observations:
        state, rollout = self.state, self.rollout
        if isinstance(step, Complete):
            rollout.complete()
            return Observations()
        if not self._send_ready():
            time.sleep(step.pause_s)
        addresses = self._try_addresses() if step.tries_addresses else None
        finished = {name for name, service in state.services.items() if service.is_finished}
        names = [name for name in rollout.watches if name not in finished]
        is_read_back = step.reads_all and state.stage is Stage.ROLLOUT and not names
        if state.stage is Stage.RECHECK:  # the others have been restored
            names = [name for name in names if name in state.restorable]
        elif step.reads_all:
            facts = state.terms.services
            names = [name for name in rollout.watches if is_read_back or name in names or facts[name].counts_crashes]
        now = time.monotonic()
        names += [name for name in oldtasks.list_awaited(state, rollout.seen, now) if name not in names]
        rollout.observe(names, lambda name: decide.is_patient(state, rollout.seen, name, now), with_specs=is_read_back)
        return Observations(has_read_all=step.reads_all, addresses=addresses)

    def _send_ready(self) -> bool:
        services = self.state.services
        has_failed = any(service.phase in (Phase.FAILED, Phase.ROLLING_BACK) for service in services.values())
        if has_failed or self.state.stage is not Stage.ROLLOUT:
            return False
        return self.rollout.send_ready({name for name, service in services.items() if service.is_live})

    def _try_addresses(self) -> Sequence[Address]:
        assert self._prober is not None
        pending = self.state.pending
        return self._prober.try_stack(self.state.terms, None if pending is None else pending.values())

    def _answer(self, ask: Ask) -> bool:
        """Without an answer, a service counts as starting, so that no migration is stopped."""
        if ask.question is Question.UNTOUCHED_DATA:
            return is_data_untouched(self._client, ask.service)
        is_about_port = ask.question is Question.LISTENS
        try:
            return (is_listening if is_about_port else is_changing_data)(self._client, ask.service)
        except NotFound:  # it was never created, or has been removed
            return is_about_port
        except ShoalError:
            return not is_about_port
