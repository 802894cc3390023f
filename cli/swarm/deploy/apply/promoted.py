"""The deployment check for `shoal promote`, which gives a canary's version all the traffic."""

from collections.abc import Collection

from api.client.client import Client
from api.rules.rollout.reasons import Line
from api.rules.rollout.state import Fail, LiveButBroken
from api.types.labels import STACK_LABEL
from api.types.progress import ProgressRequest
from api.types.swarm_views import ServiceView
from cli.swarm.deploy.apply.driver import Driver
from cli.swarm.deploy.apply.explain import explain
from cli.swarm.deploy.apply.failure import Explained
from cli.swarm.deploy.apply.probes import Prober, list_http_ports
from cli.swarm.deploy.apply.rollout import Rollout
from cli.swarm.deploy.apply.submit import Submitter, Watch
from cli.swarm.deploy.apply.terms import Evidence, Scope
from cli.swarm.deploy.lock import history_of
from cli.swarm.deploy.options import Options
from cli.swarm.deploy.plan.changes import Comparison
from cli.swarm.deploy.plan.plan import Plan
from cli.swarm.deploy.plan.specstack import build_stack
from cli.swarm.deploy.progress import is_listening
from cli.swarm.deploy.swarm import services_of, to_deployed


def check_promotion(client: Client, view: ServiceView, old_tasks: Collection[str], timeout_s: int) -> None:
    """Waits for the tasks of a promoted service, and tries its addresses. Raises InvalidArgument if that fails.

    The canary has had traffic already, so no earlier response shows what worked. As after a first deployment, an
    address must give no 5xx, and nothing is restored for one that does.
    """
    planned = to_deployed(view).spec
    name, stack = planned.name, planned.labels[STACK_LABEL]
    history, current = history_of(client, stack), services_of(client, stack)
    specs, names = [spec for spec in history.present if spec.name == name], frozenset({name})
    draft = Plan(stack=build_stack(stack, specs, specs), current=current, changed=names, replaced=names)
    plan = Comparison(client, draft).draft
    rollout = Rollout(client, Submitter(client, plan, lambda: None, Options()))
    change = ProgressRequest(template=view.spec["TaskTemplate"], old_tasks=sorted(old_tasks), sent=True)
    watch = Watch(id=view.id, change=change, planned=planned, sent=True, has_listened=is_listening(client, name))
    rollout.waiting, rollout.watches = [], {name: watch}
    prober = Prober(client, stack, list_http_ports(history, plan.stack))
    terms = Scope(plan).list_terms(timeout_s, Evidence(broken=set(prober.try_before(current))))
    driver = Driver(client, rollout, terms, prober)
    verdict = driver.run()
    if isinstance(verdict, LiveButBroken):
        lines = explain(client, driver, verdict.reasons, has_flags=False)
        raise Explained(
            [Line(f"{name} is promoted, but broken"), *lines, Line(f"To go back, run shoal rollback {stack}")]
        )
    if isinstance(verdict, Fail):
        late = f" after {timeout_s} s; that continues in the background" if verdict.is_late else ""
        raise Explained([Line(f"not promoted{late}:"), *explain(client, driver, verdict.reasons)])
