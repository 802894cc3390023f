"""What a slot's next task takes over from the earlier ones: the need to accept connections, and the host name."""

import pytest
from msgspec.structs import replace

from api.types.labelstate import SlotStatus
from api.types.objects import Service, TaskState, TaskStatus, UpdateStatus
from manager.data import hostnames, records
from manager.dispatcher import networks
from manager.orchestrator.slots import Slot, make_task
from manager.startup import versions
from tests.unit.data.stacks import Swarm, at, copy, specs_of, stack_of
from tests.unit.manager import make

ROUTE = {"shoal.http.host": "shop.test", "shoal.http.port": "80"}


def service_of(entry, **fields):
    (spec,) = specs_of({"db": entry})
    return Service(id="s", spec=spec, **fields)


def next_task(service, *tasks, number=1):
    return make_task(make.context(service, make.node("n1")), Slot(number, "", tasks))


def having_run(service, **fields):
    status = TaskStatus(state=TaskState.FAILED, ran_at=1, container_id="0123456789abcdef")
    return replace(make.task(service), status=status, labels=service.spec.labels, **fields)


def test_only_a_version_that_has_not_run_must_accept_connections():
    site = service_of({"image": "app", "deploy": {"labels": ROUTE}})
    old, first = having_run(site), next_task(site)
    updated = service_of({"image": "app:2", "deploy": {"labels": ROUTE}}, previous_spec=site.spec)
    other_port = service_of({"image": "app", "deploy": {"labels": ROUTE | {"shoal.http.port": "81"}}})
    unproven = [first, next_task(site, first), next_task(updated, old), next_task(other_port, old)]
    unproven.append(next_task(replace(updated, served_digest=versions.routed_digest_of(site.spec)), number=2))
    assert [task.requires_ports for task in unproven] == [True] * 5
    rolling_back = replace(updated, update_status=UpdateStatus(state="rollback_started"))
    proven = [
        next_task(site, old),
        next_task(versions.record_runs(site, [old], 0), number=2),
        next_task(rolling_back, old),
    ]
    assert [task.requires_ports for task in proven] == [False] * 3


@pytest.mark.parametrize("source", ["data", "/srv/data"])
def test_a_single_replica_with_data_has_one_host_name(source):
    service = service_of(at(source))
    first = next_task(service)
    assert first.hostname == next_task(service, having_run(service, hostname=first.hostname)).hostname == "s-db-1"


def test_a_running_replica_keeps_its_container_id_as_host_name():
    service = service_of(at("data"), slots={1: SlotStatus(home="n1")})
    service, old = replace(service, data=records.record_of(service)), having_run(service)
    assert next_task(service, old).hostname == "0123456789ab"
    assert next_task(hostnames.record_hostname(service, [old])).hostname == "0123456789ab"


def test_other_tasks_resolve_the_kept_host_name():
    assert networks._container_hostname(next_task(service_of(at("data"))), make.node("n1")) == "s-db-1"


@pytest.mark.parametrize("entry", [{"image": "app"}, at("data", replicas=2)])
def test_stateless_or_multi_replica_tasks_use_their_container_id_as_host_name(entry):
    assert next_task(service_of(entry)).hostname == ""


@pytest.mark.parametrize("key", ["db", "renamed"])
def test_the_name_outlasts_a_removal_and_a_rename(key):
    swarm = Swarm()
    (spec,) = specs_of({"db": at("data")})
    swarm.run(spec, ["w1"], replace(records.record_of_spec(spec), hostname="0123456789ab"))
    swarm.remove(spec.name)
    admission = swarm.admit(stack_of({key: at("data")}), copy("data", "w1"))
    assert admission.records[f"s_{key}"].hostname == "0123456789ab"
