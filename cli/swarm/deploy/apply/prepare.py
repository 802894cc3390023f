"""Begins the changes of a plan in the swarm."""

from collections.abc import Callable, Mapping
from functools import partial
from typing import Final

import msgspec
from msgspec.structs import replace

from api.client.client import Client
from api.errors import Conflict, OutOfSequence
from api.types.network import Network
from api.types.swarm import ServiceSpec
from api.types.swarm_views import ServiceView
from api.types.volumelocations import Locations
from cli.swarm.common.polling import Poll
from cli.swarm.common.retry import apply_once, call_with_retries
from cli.swarm.common.services import tasks_of
from cli.swarm.deploy.apply.submit import TRIES, Submitter
from cli.swarm.deploy.plan import moves
from cli.swarm.deploy.plan.changes import find_file_id
from cli.swarm.deploy.plan.plan import Plan
from cli.swarm.deploy.plan.revert import is_migration
from cli.swarm.deploy.swarm import Deployed, to_deployed

POLL_S: Final = 0.5
_ACTIVE: Final = ("assigned", "accepted", "preparing", "starting", "running")
"""Not `ready`: a job that fails again and again waits in that state."""


class _Created(msgspec.Struct):
    id: str = msgspec.field(name="ID", default="")
    network_id: str = msgspec.field(name="Id", default="")


def prepare(client: Client, submitter: Submitter) -> None:
    """Makes what the services of its plan need, and gives the plan the IDs of the new files."""
    plan = submitter.plan
    moving = {move.giver: move.priorities for move in plan.moves if move.priorities}
    priorities = {**plan.priorities, **moving}
    if not (plan.locations or plan.networks or plan.files or priorities):
        return
    submitter.confirm()
    if plan.locations:
        body = Locations(stack=plan.stack.name, locations=list(plan.locations))
        call_with_retries(lambda: client.request("POST", "/swarm/volumes/locations", body))
    for network in plan.networks:
        apply_once(partial(_create, client, "network", network), partial(_find_network_id, client, network.name))
    file_ids = dict(plan.file_ids)
    for file in plan.files:
        create = partial(_create, client, file.kind, file.spec)
        file_ids[file.kind, file.spec.name] = apply_once(create, partial(find_file_id, client, file))
    submitter.plan = replace(plan, file_ids=file_ids)
    for name, labels in priorities.items():
        submitter.submitted[name] = plan.interim_spec(name)
        call_with_retries(partial(_change_service, client, plan.current[name].id, partial(_with_labels, labels)))


def release_ports(client: Client, submitter: Submitter, giver: str) -> None:
    """Takes the ports from a service that the deployment gives to others."""
    plan = submitter.plan
    submitter.confirm()
    submitter.submitted[giver] = plan.interim_spec(giver, has_released=True)
    change = partial(moves.without_ports, ports=plan.ports_given_by(giver))
    call_with_retries(partial(_change_service, client, plan.current[giver].id, change))


def _with_labels(labels: Mapping[str, str], spec: ServiceSpec) -> ServiceSpec:
    return replace(spec, labels={**spec.labels, **labels})


def _change_service(client: Client, service_id: str, change: Callable[[ServiceSpec], ServiceSpec]) -> None:
    """Sends only other labels and ports, so whatever another command has changed since the plan stays."""
    path = f"/services/{service_id}"
    for attempt in range(1, TRIES + 1):
        view = client.get(path, ServiceView)
        stored = to_deployed(view).spec
        changed = change(stored)
        spec = view.spec | {"Labels": changed.labels}
        if changed.endpoint_spec != stored.endpoint_spec:
            spec["EndpointSpec"] = msgspec.to_builtins(changed.endpoint_spec)
        if changed == stored:
            return
        try:
            client.request("POST", f"{path}/update", spec, version=view.version.index)
            return
        except OutOfSequence:
            if attempt == TRIES:
                raise


def _create(client: Client, kind: str, spec: object) -> str:
    created = client.post(f"/{kind}s/create", _Created, spec)
    return created.id or created.network_id


def _find_network_id(client: Client, name: str) -> str | None:
    return next((network.id for network in client.get("/networks", list[Network]) if network.name == name), None)


def wait_for_jobs(client: Client, plan: Plan, timeout_s: float) -> None:
    """The lock does not cover a migration whose client has detached or gone."""
    if not plan.lines:
        return
    poll = Poll(timeout_s, POLL_S)
    for name, service in plan.current.items():
        if is_migration(service.spec) and poll.await_end(partial(_name_running_job, client, name, service)):
            raise Conflict(f"nothing was deployed: the job {name} still runs. docker service rm {name} ends it")


def _name_running_job(client: Client, name: str, job: Deployed) -> str:
    """Empty if it has ended."""
    tasks = call_with_retries(lambda: tasks_of(client, job.id))
    if any(task.status.state in _ACTIVE and task.desired_state in ("running", "complete") for task in tasks):
        return f"the job {name}"
    return ""
