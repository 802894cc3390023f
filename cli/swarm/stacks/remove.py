"""`shoal rm` and `shoal volume rm`. Data is listed, and removed only with the user's consent."""

import argparse
import os
import time
from collections.abc import Iterator, Sequence
from functools import partial
from typing import Final, NamedTuple

from api.client.client import Client, segment
from api.errors import Cancelled, Conflict, Forbidden, InvalidArgument, NotFound, ShoalError
from api.rules.stacks import confirmedplan
from api.types.labels import STACK_LABEL
from api.types.network import Network
from api.types.servicestatus import PlannedChange, PlannedResult, PlanRequest
from api.types.stacks import StackHistory
from api.types.swarm_views import SpecView
from api.types.volumeviews import RemovalBody, SwarmVolume, SwarmVolumes
from base.text import human_size
from cli import consent, output
from cli.parser import STACK, Parser
from cli.swarm.common.connection import connect
from cli.swarm.common.polling import Poll
from cli.swarm.common.retry import call_with_retries
from cli.swarm.common.times import format_age
from cli.swarm.deploy.lock import Lock, history_of, hold_lock, stack_path
from cli.swarm.deploy.model import mounts_of
from cli.swarm.deploy.values import requests
from cli.swarm.nodes.swarm import wait

TIMEOUT_S: Final = 600
STOP_S: Final = 30.0
"""Longer than a container takes to stop by default."""


class _Object(NamedTuple):
    kind: str
    name: str
    id: str


def remove_stack(words: Sequence[str]) -> str:
    parser = Parser(
        "rm",
        "Remove the services, networks, secrets and configs of a stack. Its volumes and stored values stay, "
        "unless you pass --volumes. Backups always stay.",
        ["shop", "preview-17 --volumes --yes"],
    )
    add = parser.add_argument
    add("name", metavar=STACK, help="the stack's name")
    add(
        "--volumes", action="store_true", help="also remove its volumes on all nodes, its stored values and its history"
    )
    consent.add_flags(parser)
    add("--timeout", type=int, default=TIMEOUT_S, metavar="SECONDS", help=f"for each wait (default {TIMEOUT_S})")
    parser.add_target()
    args = parser.parse(words)
    with (
        connect(args, changes=not args.dry_run) as client,
        hold_lock(client, args.name, timeout_s=args.timeout, dry_run=args.dry_run) as lock,
    ):
        return _remove_stack(client, lock, args)


def _remove_stack(client: Client, lock: Lock, args: argparse.Namespace) -> str:
    name = args.name
    objects = list(_list_objects(client, name))
    listing = client.get("/swarm/volumes", SwarmVolumes, size=int(args.volumes))
    services = {stack_object.name for stack_object in objects if stack_object.kind == "service"}
    history = history_of(client, name)
    own, kept = volumes_of_stack(listing.volumes, name, services, _external_volumes(history))
    # The values are the passwords of the data, so they stay for as long as any of it does.
    deletes_values = history.has_values and args.volumes and not kept
    volumes = own if args.volumes else []
    if not objects and not volumes and not deletes_values:
        hint = "--volumes removes the volumes that it has left" if own else "shoal ls lists the names"
        if history.has_values and not own:
            hint = f"shoal env clear --stack {name} removes the values that it has left"
        raise NotFound(f"stack {name} not found: {hint}")
    _require_confirmed(client, name)
    _check_removable(client, name, services)
    plan = [f"remove {stack_object.kind} {stack_object.name}" for stack_object in objects] + [
        _describe_deletion(row) for row in volumes
    ]
    if args.volumes:
        plan += [f"keep volume {row.name} on {row.node}: {reason}" for row, reason in kept]
        plan += _other_copies(own, listing.volumes)
        output.warn(*listing.warnings)
    if deletes_values:
        plan.append(f"delete the stored values of {name}, of which the swarm has no other copy")
    elif history.has_values and args.volumes:
        plan.append("keep the stored values, because a volume stays; shoal env clear removes them")
    if not consent.confirm(plan, args):
        return "dry run: nothing was removed"
    lock.confirm()
    left = _remove_all(client, name, objects, volumes, args.timeout)
    if args.volumes and listing.warnings:
        left.append("any volumes on the nodes that did not respond")
    if left:
        raise Conflict("\n  ".join([f"removed {name}, except for:", *left]))
    if deletes_values:
        requests.clear(client, name, lock)
    result = f"removed {name}"
    if args.volumes:
        # Otherwise the next deployment would look for the data that the history names.
        lock.release()  # the managers clear no history during a deployment
        call_with_retries(lambda: client.request("DELETE", f"{stack_path(name)}/revisions"))
    elif own or history.has_values:
        staying = " and ".join(filter(None, ["volumes" if own else "", "stored values" if history.has_values else ""]))
        result += f". Its {staying} stay: shoal rm {name} --volumes removes them"
    way_back = f"To return, deploy it from its files, with those of its secrets: shoal deploy {name}"
    if volumes or deletes_values:
        way_back = "There is no way back to the deleted data, except from a backup or an export"
        if any(_other_copies(own, listing.volumes)):
            way_back = (
                "Standby or old copies of its data stay on the nodes: shoal volume ls lists them, and "
                "shoal volume rm VOLUME deletes them"
            )
    elif history.has_values:
        way_back = f"To return, deploy it from its files: shoal deploy {name}"
    return consent.conclude(result, way_back)


def _require_confirmed(client: Client, stack: str) -> None:
    """A user of the web UI has agreed to the removal of the services in its dialog, and of no later ones."""
    if (confirmed := os.environ.get(confirmedplan.VARIABLE)) is not None:
        confirmedplan.require(confirmed, sorted(call_with_retries(lambda: _service_names(client, stack))), stack)


def _remove_all(
    client: Client, stack: str, objects: Sequence[_Object], volumes: Sequence[SwarmVolume], timeout_s: float
) -> list[str]:
    """Returns what stays, each with the reason. One object that stays does not keep the others."""
    left = []
    for position, stack_object in enumerate(objects):
        try:
            left.append(_remove_object(client, stack_object))
        except (ShoalError, KeyboardInterrupt) as error:
            rest = [f"{other.kind} {other.name}" for other in objects[position:]]
            raise _incomplete_removal_error(
                stack, error, [*filter(None, left), *rest, *map(_volume_name, volumes)]
            ) from None
    for position, row in enumerate(volumes):
        try:
            wait(partial(_remove_when_unused, client, row), timeout_s)
        except ShoalError as error:
            left.append(f"{_volume_name(row)}: {error.message}")
        except KeyboardInterrupt as error:
            raise _incomplete_removal_error(
                stack, error, [*filter(None, left), *map(_volume_name, volumes[position:])]
            ) from None
    return list(filter(None, left))


def _incomplete_removal_error(stack: str, error: BaseException, left: Sequence[str]) -> ShoalError:
    heading = f"The removal of {stack} is not complete. Run the command again to remove:"
    if isinstance(error, ShoalError):
        return Conflict("\n  ".join([f"{error.message}\n{heading}", *left]))
    return Cancelled("\n  ".join([f"interrupted. {heading}", *left]))


def _volume_name(row: SwarmVolume) -> str:
    return f"volume {row.name} on {row.node}"


def _service_names(client: Client, stack: str) -> set[str]:
    """Also those of `shoal run`."""
    services = client.get("/services", list[SpecView], filters={"label": [f"{STACK_LABEL}={stack}"]})
    return {service.spec["Name"] for service in services}


def _check_removable(client: Client, stack: str, services: set[str]) -> None:
    """A stack's certificate may not remove a service beyond its grants, and must not leave half of the stack."""
    changes = [PlannedChange(kind="services", verb="remove", ref=name) for name in sorted(services)]
    results = call_with_retries(lambda: client.post("/swarm/plan", list[PlannedResult], PlanRequest(changes=changes)))
    # A service of `shoal run` may have gone meanwhile.
    present = call_with_retries(lambda: _service_names(client, stack))
    if errors := [result.error for result in results if result.error and result.name in present]:
        raise Conflict("\n  ".join(["nothing was removed:", *errors]))


def _external_volumes(history: StackHistory) -> set[str]:
    """Those that the stack's file has declared external. The stack may have created one of them before that."""
    specs = [*history.present, *(spec for revision in history.revisions[-1:] for spec in revision.services)]
    mounts = [mount for spec in specs for mount in mounts_of(spec) if mount.type == "volume"]
    return {
        mount.source for mount in mounts if not mount.volume_options or STACK_LABEL not in mount.volume_options.labels
    }


def _other_copies(own: Sequence[SwarmVolume], rows: Sequence[SwarmVolume]) -> Iterator[str]:
    """Lines of the plan. Such copies are the last resort after a mistake, so the user removes them separately."""
    hint = "shoal volume rm removes it"
    for volume in own:
        if volume.standby is not None and volume.standby.time:
            yield f"keep the standby copy of {volume.name} on {volume.standby.node}, as {volume.name}.standby-…; {hint}"
    for row in rows:
        if any(row.name.startswith((f"{volume.name}.old-", f"{volume.name}.standby-")) for volume in own):
            yield f"keep the earlier copy {row.name} on {row.node}; {hint}"


def volumes_of_stack(
    rows: Sequence[SwarmVolume], name: str, services: set[str], external: set[str]
) -> tuple[list[SwarmVolume], list[tuple[SwarmVolume, str]]]:
    """Those that go with the stack, and those of its volumes that stay, each with the reason. Pure."""
    own, kept = [], []
    for row in rows:
        users = _services_using(row)
        if row.driver == "bind" or (row.stack != name and users.isdisjoint(services)):
            continue
        if row.name in external:
            kept.append((row, "it is external"))
        elif row.stack != name:
            kept.append((row, "the stack has not created it, or its node did not respond"))
        elif row.path:
            kept.append((row, f"its data is the directory {row.path}"))
        elif users - services:
            kept.append((row, f"{min(users - services)} uses it"))
        elif row.driver != "local":
            kept.append((row, f"its data belongs to the driver {row.driver}"))
        else:
            own.append(row)
    return own, kept


def _services_using(row: SwarmVolume) -> set[str]:
    return {*map(_service_of, row.slots), *row.named_by}


def _service_of(slot: str) -> str:
    """The task of a global service has no number."""
    name, _, number = slot.rpartition(".")
    return name if number.isdigit() else slot


def _list_objects(client: Client, name: str) -> Iterator[_Object]:
    """In the order of their removal: services use all the others."""
    filters = {"label": [f"{STACK_LABEL}={name}"]}
    for kind in ("service", "secret", "config"):
        for view in client.get(f"/{kind}s", list[SpecView], filters=filters):
            yield _Object(kind, view.spec["Name"], view.id)
    for network in client.get("/networks", list[Network], filters=filters):
        yield _Object("network", network.name, network.id)


def _remove_object(client: Client, stack_object: _Object) -> str:
    """Why it stays; empty if it is gone. A service of another stack may use it."""
    try:
        call_with_retries(lambda: client.request("DELETE", f"/{stack_object.kind}s/{segment(stack_object.id)}"))
    except NotFound:
        return ""
    except (Conflict, Forbidden, InvalidArgument) as error:
        if stack_object.kind == "service":
            raise  # it still needs everything else
        return f"{stack_object.kind} {stack_object.name}: {error.message}"
    return ""


def _remove_when_unused(client: Client, row: SwarmVolume) -> list[str]:
    """For `wait`: the containers of a removed service take their time to stop."""
    try:
        _remove_volume(client, row)
    except NotFound:
        return []  # the response to an earlier request was lost
    except Conflict as error:
        return [error.message]
    return []


def _remove_after_last_container(client: Client, row: SwarmVolume) -> None:
    """`shoal rm` returns before the containers of its services have stopped. Raises Conflict if one stays."""
    poll = Poll(STOP_S)
    while conflicts := _remove_when_unused(client, row):
        if poll.expired:
            raise Conflict(conflicts[0])
        poll.note(f"waiting: {conflicts[0]}")
        poll.pause()


def _remove_volume(client: Client, row: SwarmVolume) -> None:
    with client.timeout(None):
        client.request("POST", "/swarm/volumes/remove", RemovalBody(name=row.name, node=row.node_id))


def _describe_deletion(row: SwarmVolume) -> str:
    size = f" ({human_size(row.size)})" if row.size >= 0 else ""
    step = f"delete volume {row.name} on {row.node} and all its data{size}"
    if row.backup is None or not row.backup.snapshot:  # only a present service records its snapshots
        return step
    return f"{step}, whose last snapshot is {format_age(row.backup.time, time.time_ns())} old"


def remove_volumes(client: Client, args: argparse.Namespace) -> str:
    listing = client.get("/swarm/volumes", SwarmVolumes, size=1)
    output.warn(*listing.warnings)
    rows = [row for row in listing.volumes if row.name in args.names and row.driver != "bind"]
    rows = [row for row in rows if args.node in ("", row.node, row.node_id)]
    for name in args.names:
        if not any(row.name == name for row in rows):
            where = f" on node {args.node}" if args.node else ""
            raise NotFound(f"volume {name} not found{where}: shoal volume ls lists the volumes")
    for row in rows:
        if _services_using(row):
            raise Conflict(
                f"nothing was removed: {min(_services_using(row))} uses volume {row.name} on {row.node}. Remove that "
                "service first, or choose another copy with --node"
            )
    if not consent.confirm(map(_describe_deletion, rows), args):
        return "dry run: nothing was removed"
    for row in rows:
        _remove_after_last_container(client, row)
    result = "\n".join(f"removed volume {row.name} on {row.node}" for row in rows)
    return consent.conclude(result, "There is no way back, except from a backup")
