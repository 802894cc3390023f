"""Asks the managers what a deployment does to the data of a stack, and orders the rollout by their response."""

import argparse
import shlex
from collections.abc import Mapping, Sequence
from graphlib import CycleError, TopologicalSorter
from typing import Final

from msgspec.structs import replace

from api.client.client import Client
from api.rules.specs.specparts import constraints_of, with_constraints
from api.types.dataplan import DataPlan, DataRequest, Refusal, RefusalCode
from api.types.labels import CANARY
from api.types.volumelocations import LOCATION_LABEL
from cli.parser import Parser
from cli.swarm.common.retry import call_with_retries
from cli.swarm.deploy.lock import stack_path
from cli.swarm.deploy.model import Stack, StackService
from cli.swarm.deploy.swarm import Deployed, replicas_of

ALLOW_EMPTY: Final = "--allow-empty-volumes"
RETURN_TO_DATA: Final = "--return-to-data"


def add_arguments(parser: Parser, *, changes_mounts: bool = True) -> None:
    """Add the flags by which a user names data. Only `parse` reads their values."""
    text = f"only warn if a service might start without its data; {ALLOW_EMPTY}=NAME for one volume or path"
    parser.add_override(ALLOW_EMPTY, action="store_true", help=text)
    parser.set_defaults(return_to_data=[])
    if changes_mounts:
        text = "use a volume or path again that a service has left, without what was written since; can be repeated"
        parser.add_override(RETURN_TO_DATA, action="append", metavar="NAME", help=text)


def parse(parser: Parser, words: Sequence[str]) -> argparse.Namespace:
    """argparse would take the stack's name for the optional value of `ALLOW_EMPTY`, so only `=` gives it one."""
    prefix = f"{ALLOW_EMPTY}="
    args = parser.parse([word for word in words if not word.startswith(prefix)])
    args.empty_volumes = [word.removeprefix(prefix) for word in words if word.startswith(prefix)]
    if "" in args.empty_volumes:
        parser.error(f"{prefix} needs the name of a volume, or a path")
    if "" in args.return_to_data:
        parser.error(f"{RETURN_TO_DATA} needs the name of a volume, or a path")
    return args


def format_advice(refusals: Sequence[Refusal], *, has_other_risks: bool = False) -> str:
    """Return the ways to keep the data, and the flags that allow these changes."""
    remedies = dict.fromkeys(remedy for refusal in refusals for remedy in refusal.remedies)
    if has_other_risks or not all(refusal.place for refusal in refusals):
        return ". ".join([*remedies, f"To go on without that data, pass {ALLOW_EMPTY}"])
    flags: dict[str, str] = {}
    for refusal in refusals:
        if refusal.code is RefusalCode.LEFT_DATA:
            flags.setdefault(refusal.place, f"{RETURN_TO_DATA}={shlex.quote(refusal.place)}")
        else:  # this flag also allows a return
            flags[refusal.place] = f"{ALLOW_EMPTY}={shlex.quote(refusal.place)}"
    is_return = all(refusal.code is RefusalCode.LEFT_DATA for refusal in refusals)
    goal = "To return to the older data" if is_return else "To go on without that data"
    return ". ".join([*remedies, f"{goal}, pass {' '.join(flags.values())}"])


def request_plan(client: Client, stack: str, request: DataRequest) -> DataPlan:
    return call_with_retries(lambda: client.post(f"{stack_path(stack)}/data-plan", DataPlan, request))


def with_returns(request: DataRequest, plan: DataPlan, names: Sequence[str]) -> DataRequest:
    """Return the request with the consent of `RETURN_TO_DATA`, if its plan refuses nothing but those returns.

    A name in a request allows every change of that place, also an empty start, so it must not be sent before.
    """
    if not all(refusal.code is RefusalCode.LEFT_DATA and refusal.place in names for refusal in plan.refusals):
        return request
    return replace(request, allow_empty_volumes=[*request.allow_empty_volumes, *names])


def apply_placements(data: DataPlan, stack: Stack) -> None:
    for service in stack.services:
        if (placement := data.placements.get(service.spec.name)) is None:
            continue
        labels = {name: value for name, value in service.spec.labels.items() if name != LOCATION_LABEL}
        service.spec = replace(service.spec, labels=labels | placement.labels)
        name = placement.labels.get(LOCATION_LABEL)
        service.location = next((location for location in data.locations if location.name == name), None)
        if placement.constraints != constraints_of(service.spec):
            service.spec = with_constraints(service.spec, placement.constraints)


def find_heirs(data: DataPlan, stack: Stack) -> dict[str, list[StackService]]:
    """For each service that gives data up, those that get it."""
    pairs = {(handover.giver, handover.taker) for handover in data.handovers}
    return {giver: [service for service in stack.services if (giver, service.spec.name) in pairs] for giver, _ in pairs}


def find_givers(data: DataPlan, stack: Stack, taker: str) -> dict[str, set[str]]:
    """As `Plan.givers`, for one service."""
    staying = {service.spec.name for service in stack.services}
    givers: dict[str, set[str]] = {}
    for handover in data.handovers:
        if handover.taker == taker and handover.giver in staying and handover.sources:
            givers.setdefault(handover.giver, set()).update(handover.sources)
    return givers


def order_handovers(data: DataPlan, stack: Stack, current: Mapping[str, Deployed]) -> list[str]:
    """Changes the stack so that a service gives data up before another one gets it. Returns why that is impossible."""
    named = {service.spec.name: service for service in stack.services}
    handovers = [handover for handover in data.handovers if handover.giver in named]
    texts = [f"{handover.taker}: takes over {handover.place} from {handover.giver}" for handover in handovers]
    refusals = []
    for handover, text in zip(handovers, texts, strict=True):
        old = named[handover.giver]
        if not replicas_of(old.spec, current[handover.giver]):
            old.after = []  # a service that only stops needs none of its dependencies
        elif stack.is_rollback:
            # Its tasks can start beside the present version of a dependency, but not without one.
            old.after = [name for name in old.after if name not in stack.running]
        elif CANARY in old.spec.labels:
            refusals.append(
                f"{text}, whose other tasks keep it during a canary. First deploy and promote that service alone"
            )
    if refusals or not handovers:
        return refusals
    for handover in handovers:  # only now, so that none is dropped with the dependencies
        named[handover.taker].after = list(dict.fromkeys([*named[handover.taker].after, handover.giver]))
    try:
        order = TopologicalSorter({name: service.after for name, service in named.items()}).static_order()
        stack.services = [named[name] for name in order]
    except CycleError:
        return [f"{text}, which cannot be updated first. Scale that service to 0" for text in texts]
    return []
