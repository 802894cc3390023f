"""What may be done with a container in which state, and what it leaves behind: the facade over fakes."""

import asyncio
from typing import Any

import pytest

from api.errors import Conflict, InvalidArgument, NotFound, NotModified
from api.types.container import CreateBody, HostConfig, RestartPolicy, UpdateBody, WeightDevice
from api.types.endpoint import EndpointSettings
from api.types.exec import ExecBody
from tests.support.waiting import eventually
from tests.unit.containers.conftest import Bench
from worker.engine.containers.model import BUILD_LABEL, TABLE, ContainerRecord


async def test_create_answers_id_and_no_warnings(bench: Bench) -> None:
    answer = await bench.containers.create("web", CreateBody(image="busybox"))
    assert len(answer.id) == 64
    assert answer.warnings == []
    assert bench.images.holds == {("sha256:" + "b" * 64, answer.id)}


async def test_create_with_an_unknown_image_frees_the_name(bench: Bench) -> None:
    with pytest.raises(NotFound, match="No such image: nope:latest"):
        await bench.containers.create("web", CreateBody(image="nope"))
    await bench.create("web")  # the name is free again


async def test_a_taken_name_is_a_conflict_that_names_the_holder(bench: Bench) -> None:
    first = await bench.create("web")
    with pytest.raises(Conflict) as caught:
        await bench.create("/web")
    assert caught.value.message == (
        f'Conflict. The container name "/web" is already in use by container "{first}". '
        "You have to remove (or rename) that container to be able to reuse that name."
    )


async def test_two_creates_of_one_name_at_once_make_one_container(bench: Bench) -> None:
    results = await asyncio.gather(*(bench.create("web") for _ in range(5)), return_exceptions=True)
    assert sum(isinstance(result, str) for result in results) == 1
    assert len(await bench.containers.list(all=True)) == 1


async def test_a_failed_create_takes_its_volume_and_directory_back(bench: Bench) -> None:
    with pytest.raises(NotFound, match="plugin"):
        await bench.create(host={"binds": ["data:/data"], "volume_driver": "other"})
    assert not bench.volumes.volumes
    assert not bench.volumes.holds
    assert not list((bench.directory / "data/containers").iterdir())


async def test_a_network_that_is_not_there_is_reported_by_the_start(bench: Bench) -> None:
    """A 404 from create would make clients pull the image, which is there."""
    container_id = await bench.create(host={"network_mode": "nosuch"})
    with pytest.raises(NotFound, match="network nosuch"):
        await bench.containers.start(container_id)


async def test_a_container_starts_only_once(bench: Bench) -> None:
    container_id = await bench.run("web")
    state = (await bench.containers.inspect("web")).state
    assert (state.status, state.running, state.pid) == ("running", True, 1001)
    with pytest.raises(NotModified):
        await bench.containers.start(container_id)
    assert bench.actions() == ["create", "start"]


async def test_stop_sends_the_stop_signal_and_cleans_up(bench: Bench) -> None:
    container_id = await bench.run(stop_signal="SIGQUIT")
    bench.runtime.obeys = {3}
    await bench.containers.stop(container_id, 5)
    assert bench.runtime.signals == [3]
    state = (await bench.containers.inspect(container_id)).state
    assert (state.status, state.exit_code, state.pid) == ("exited", 131, 0)
    with pytest.raises(NotModified):
        await bench.containers.stop(container_id, 5)
    await eventually(lambda: not bench.networks.attached)
    assert bench.actions() == ["create", "start", "kill", "die", "stop"]


@pytest.mark.promise("containers.stop.b2")
async def test_stop_sends_sigkill_if_sigterm_is_ignored(bench: Bench) -> None:
    container_id = await bench.run()
    bench.runtime.obeys = {9}
    await bench.containers.stop(container_id, 0)
    assert bench.runtime.signals == [15, 9]
    assert (await bench.containers.inspect(container_id)).state.exit_code == 137


async def test_a_restart_with_an_impossible_signal_starts_what_does_not_run(bench: Bench) -> None:
    container_id = await bench.run()
    with pytest.raises(InvalidArgument, match="invalid signal: NOPE"):
        await bench.containers.restart(container_id, 0, "NOPE")
    await bench.containers.kill(container_id)
    await bench.containers.restart(container_id, 0, "NOPE")
    assert (await bench.containers.inspect(container_id)).state.running


async def test_a_failed_restart_names_the_container(bench: Bench) -> None:
    await bench.create("db")
    await bench.create("app", host={"network_mode": "container:db"})
    with pytest.raises(Conflict, match="Cannot restart container app: cannot join network namespace of a non running"):
        await bench.containers.restart("app", 0)


async def test_a_limit_that_the_machine_lacks_needs_no_device(bench: Bench) -> None:
    weight = [WeightDevice(path="/dev/nosuch", weight=100)]
    container_id = await bench.run(host={"blkio_weight_device": weight})
    assert (await bench.containers.inspect(container_id)).state.running


@pytest.mark.promise("containers.kill.b2", "containers.kill.b3", "containers.kill.b4")
async def test_kill_sends_the_named_signal_and_refuses_an_unknown_one(bench: Bench) -> None:
    container_id = await bench.run()
    await bench.containers.kill(container_id, "SIGHUP")
    await bench.containers.kill(container_id, "10")
    assert (await bench.containers.inspect(container_id)).state.running
    await bench.containers.kill(container_id)
    assert bench.runtime.signals == [1, 10, 9]
    assert not (await bench.containers.inspect(container_id)).state.running
    with pytest.raises(Conflict, match="is not running"):
        await bench.containers.kill(container_id)
    with pytest.raises(InvalidArgument, match="invalid signal: SIGNOPE"):
        await bench.containers.kill(container_id, "SIGNOPE")


@pytest.mark.promise("containers.wait.b1", "containers.wait.b2")
async def test_wait_answers_at_the_end(bench: Bench) -> None:
    container_id = await bench.run()
    async with asyncio.TaskGroup() as group:
        waiting = group.create_task(bench.containers.wait(container_id))
        await asyncio.sleep(0.02)
        assert not waiting.done()
        bench.runtime.processes[container_id].ends(42)
    assert waiting.result() == 42
    assert await bench.containers.wait(container_id) == 42


async def test_pause_and_unpause(bench: Bench) -> None:
    container_id = await bench.run()
    await bench.containers.pause(container_id)
    assert (await bench.containers.inspect(container_id)).state.paused
    assert bench.runtime.paused == {container_id}
    with pytest.raises(Conflict, match="already paused"):
        await bench.containers.pause(container_id)
    with pytest.raises(Conflict, match="container is paused and must be unpaused first"):
        await bench.containers.remove(container_id)
    await bench.containers.unpause(container_id)
    with pytest.raises(Conflict, match="is not paused"):
        await bench.containers.unpause(container_id)


async def test_stop_wakes_a_paused_container(bench: Bench) -> None:
    container_id = await bench.run()
    await bench.containers.pause(container_id)
    await bench.containers.stop(container_id, 1)
    assert not bench.runtime.paused


@pytest.mark.promise(
    "containers.remove.b3",
)
async def test_remove_a_container(bench: Bench) -> None:
    await bench.run("web")
    with pytest.raises(Conflict, match='cannot remove container "web": container is running: stop the container'):
        await bench.containers.remove("web")
    await bench.containers.remove("web", force=True)
    with pytest.raises(NotFound, match="No such container: web"):
        await bench.containers.inspect("web")
    assert not bench.images.holds
    assert bench.actions()[-1] == "destroy"
    await bench.containers.close()
    assert not list((bench.directory / "data/containers").iterdir())


@pytest.mark.promise("containers.remove.b2")
async def test_remove_takes_anonymous_volumes_only_when_asked(bench: Bench) -> None:
    binds = {"binds": ["named:/named"]}
    bench.images.config["Volumes"] = {"/data": {}}
    first = await bench.create(host=binds)
    await bench.containers.remove(first)
    assert len(bench.volumes.volumes) == 2
    second = await bench.create(host=binds)
    await bench.containers.remove(second, volumes=True)
    assert len(bench.volumes.volumes) == 2
    assert "named" in bench.volumes.volumes


async def test_the_answer_to_a_removal_comes_before_its_event(bench: Bench) -> None:
    container_id = await bench.create()
    seen: list[list[str]] = []

    async def answer() -> None:
        seen.append(bench.actions())

    await bench.containers.remove(container_id, respond=answer)
    assert seen == [["create"]]
    assert bench.actions() == ["create", "destroy"]


async def test_a_start_that_fails_leaves_nothing_but_its_reason(bench: Bench) -> None:
    container_id = await bench.create(host={"binds": ["data:/data"]})
    bench.runtime.refuses = InvalidArgument('OCI runtime create failed: exec: "nope": executable file not found')
    with pytest.raises(InvalidArgument, match="executable file not found"):
        await bench.containers.start(container_id)
    state = (await bench.containers.inspect(container_id)).state
    assert (state.status, state.exit_code, state.running) == ("created", 127, False)
    assert "executable file not found" in state.error
    assert not bench.networks.attached
    assert not bench.volumes.mounted
    assert bench.actions() == ["create", "die"]
    bench.runtime.refuses = None
    await bench.containers.start(container_id)
    assert (await bench.containers.inspect(container_id)).state.error == ""


async def test_a_network_that_fails_is_reported_before_the_runtime_that_misses_its_namespace(
    bench: Bench, monkeypatch: pytest.MonkeyPatch
) -> None:
    attach, missed = bench.networks.attach, asyncio.Event()

    async def fails_late(*arguments: Any) -> None:
        await attach(*arguments)
        await missed.wait()
        raise Conflict("no link can have this address")

    async def misses(_plan: object) -> None:
        missed.set()
        raise InvalidArgument("OCI runtime create failed: no such namespace")

    monkeypatch.setattr(bench.networks, "attach", fails_late)
    monkeypatch.setattr(bench.runtime, "create", misses)
    with pytest.raises(Conflict, match="no link can have this address"):
        await bench.containers.start(await bench.create())
    assert not bench.networks.attached


async def test_a_port_in_use_fails_the_start_alone(bench: Bench) -> None:
    container_id = await bench.create()
    bench.networks.refuses = Conflict("port is already allocated")
    with pytest.raises(Conflict, match="already allocated"):
        await bench.containers.start(container_id)
    assert not bench.runtime.plans
    assert (await bench.containers.inspect(container_id)).state.exit_code == 128
    bench.networks.refuses = None
    await bench.containers.start(container_id)
    await bench.containers.kill(container_id)
    bench.networks.refuses = Conflict("port is already allocated")
    with pytest.raises(Conflict, match="already allocated"):
        await bench.containers.start(container_id)
    assert (await bench.containers.inspect(container_id)).state.exit_code == 137, "its program's"


async def test_a_build_step_is_recorded_only_if_it_has_volumes(bench: Bench) -> None:
    labels = {BUILD_LABEL: "temporary"}
    step = await bench.run(labels=labels)
    with_volume = await bench.run(labels=labels, host={"binds": ["data:/data"]})
    kept = await bench.create(labels={BUILD_LABEL: "kept"})
    assert set(await bench.records.all(TABLE, ContainerRecord)) == {with_volume, kept}
    assert bench.containers.get(step).running
    await bench.containers.remove(step, force=True)
    await bench.containers.remove(with_volume, force=True)
    assert set(await bench.records.all(TABLE, ContainerRecord)) == {kept}


async def test_a_network_refuses_while_the_root_is_made_ready(bench: Bench) -> None:
    container_id = await bench.create(working_dir="/work", host={"binds": ["data:/data"]})
    bench.networks.refuses = Conflict("no address left")
    with pytest.raises(Conflict, match="no address left"):
        await bench.containers.start(container_id)
    assert (bench.networks.attached, bench.volumes.mounted) == ({}, set())


async def test_rename_a_container(bench: Bench) -> None:
    await bench.create("one")
    other = await bench.create("two")
    with pytest.raises(Conflict, match="already in use"):
        await bench.containers.rename("one", "two")
    await bench.containers.rename("two", "three")
    assert (await bench.containers.inspect("three")).name == "/three"
    assert (await bench.containers.inspect(other)).name == "/three"
    await bench.create("two")


@pytest.mark.promise("containers.create.b54", "containers.create.b55", "containers.create.b56")
async def test_the_on_failure_policy_limits_the_restarts(bench: Bench) -> None:
    policy = RestartPolicy(name="on-failure", maximum_retry_count=2)
    container_id = await bench.run(host={"restart_policy": policy})
    for run in range(1, 4):
        await eventually(lambda run=run: len(bench.runtime.started) == run)  # type: ignore[misc]
        await eventually(lambda: bench.containers.get(container_id).running)
        bench.runtime.processes[container_id].ends(3)
    assert await bench.containers.wait(container_id) == 3
    inspected = await bench.containers.inspect(container_id)
    assert (inspected.restart_count, inspected.state.status) == (2, "exited")


@pytest.mark.promise("containers.create.b51")
async def test_without_a_policy_nothing_restarts(bench: Bench) -> None:
    container_id = await bench.run()
    bench.runtime.processes[container_id].ends(1)
    await eventually(lambda: not bench.containers.get(container_id).live)
    assert bench.containers.get(container_id).restart_task is None


@pytest.mark.promise("containers.create.b52", "containers.create.b53")
async def test_the_always_policy_restarts_until_the_container_is_stopped(bench: Bench) -> None:
    container_id = await bench.run(host={"restart_policy": RestartPolicy(name="always")})
    bench.runtime.processes[container_id].ends(0)
    await eventually(lambda: len(bench.runtime.started) == 2)
    await eventually(lambda: bench.containers.get(container_id).running)
    await bench.containers.stop(container_id, 1)
    assert not bench.containers.get(container_id).live


async def test_stop_calls_off_a_restart_that_is_due(bench: Bench) -> None:
    container_id = await bench.run(host={"restart_policy": RestartPolicy(name="always")})
    bench.runtime.processes[container_id].ends(0)
    await eventually(lambda: bench.containers.get(container_id).record.status == "restarting")
    await bench.containers.stop(container_id, 1)
    assert (await bench.containers.inspect(container_id)).state.status == "exited"
    await asyncio.sleep(0.15)
    assert len(bench.runtime.started) == 1


async def test_a_start_leaves_a_restart_that_is_due_as_it_is(bench: Bench) -> None:
    container = bench.containers.get(await bench.run(host={"restart_policy": RestartPolicy(name="on-failure")}))
    bench.runtime.processes[container.id].ends(1)
    await container.run_ended.wait()
    with pytest.raises(NotModified):
        await bench.containers.start(container.id)
    await eventually(lambda: container.running)
    assert (container.record.failures, container.record.restart_count) == (1, 1)


@pytest.mark.promise("containers.update.b3", "containers.update.b4")
async def test_update_is_live_and_kept(bench: Bench) -> None:
    container_id = await bench.run()
    body = UpdateBody(memory=64 << 20, restart_policy=RestartPolicy(name="always"))
    assert (await bench.containers.update(container_id, body)).warnings == []
    assert bench.runtime.updates[0]["memory"]["limit"] == 64 << 20
    host = (await bench.containers.inspect(container_id)).host_config
    assert (host.memory, host.restart_policy.name) == (64 << 20, "always")


async def test_a_bad_update_changes_nothing(bench: Bench) -> None:
    container_id = await bench.run()
    with pytest.raises(InvalidArgument, match="Minimum memory limit"):
        await bench.containers.update(container_id, UpdateBody(memory=1, cpu_shares=5))
    assert (await bench.containers.inspect(container_id)).host_config.cpu_shares == 0
    assert not bench.runtime.updates


async def test_a_limit_that_cannot_be_is_reported_before_one_that_does_not_fit(bench: Bench) -> None:
    container_id = await bench.create(host={"nano_cpus": 500_000_000})
    with pytest.raises(InvalidArgument, match="CPU cfs quota can not be less"):
        await bench.containers.update(container_id, UpdateBody(cpu_quota=1))
    with pytest.raises(Conflict, match="CPU Quota cannot be updated"):
        await bench.containers.update(container_id, UpdateBody(cpu_quota=5000))


async def test_a_reservation_may_come_to_lie_above_the_limit(bench: Bench) -> None:
    container_id = await bench.create(host={"memory": 64 << 20})
    await bench.containers.update(container_id, UpdateBody(memory_reservation=512 << 20))
    assert (await bench.containers.inspect(container_id)).host_config.memory_reservation == 512 << 20
    with pytest.raises(InvalidArgument, match="less than memory reservation limit"):
        await bench.containers.update(container_id, UpdateBody(memory=32 << 20, memory_reservation=512 << 20))


async def test_of_two_faults_the_mount_is_reported_before_the_link(bench: Bench) -> None:
    with pytest.raises(InvalidArgument, match="Duplicate mount point: /data"):
        await bench.create(host={"links": ["nobody"], "binds": ["/tmp:/data"], "tmpfs": {"/data": ""}})


async def test_refused_fields_are_named(bench: Bench) -> None:
    with pytest.raises(InvalidArgument, match="--storage-opt is supported only"):
        await bench.create(host={"storage_opt": {"size": "1g"}})
    with pytest.raises(InvalidArgument, match="could not get container for a"):
        await bench.create(host={"links": ["a:b"]})
    with pytest.raises(InvalidArgument, match="bad format for links"):
        await bench.create(host={"links": ["a:b:c"]})
    with pytest.raises(InvalidArgument, match="No such container: nope"):
        await bench.create(host={"pid_mode": "container:nope"})
    with pytest.raises(InvalidArgument, match="Duplicate mount point: /x"):
        await bench.create(host={"binds": ["aa:/x", "bb:/x"]})


async def test_joining_a_containers_network_fails_until_it_runs(bench: Bench) -> None:
    other = await bench.create("other")
    joined = await bench.create("joined", host={"network_mode": "container:other"})
    with pytest.raises(Conflict, match="a non running container: container other is created") as raised:
        await bench.containers.start(joined)
    assert raised.value.legacy_message == f"cannot join network of a non running container: {other}"
    await bench.containers.start("other")
    await bench.containers.start(joined)
    assert str(bench.networks.attached[joined].join) == "/proc/1001/ns/net"
    seen = [(await bench.containers.inspect(name)).network_settings.sandbox_id for name in ("other", "joined")]
    assert seen == ["5" * 64, ""], "a place in the network is told once"


async def test_no_link_leads_to_a_container_on_the_hosts_network(bench: Bench) -> None:
    await bench.create("db", host={"network_mode": "host"})
    with pytest.raises(InvalidArgument, match="host type networking can't be used with links"):
        await bench.create(host={"links": ["db:mysql"]})


async def test_a_link_is_one_more_name_of_its_target(bench: Bench) -> None:
    target = await bench.create("db")
    await bench.create("app", host={"links": ["db:mysql"]})
    await bench.create("other", host={"links": ["db:mysql"], "network_mode": "own"})
    assert bench.containers.get("app/mysql").id == bench.containers.get("/app/mysql").id == target
    for missing in ("app/db", "mysql/app", "other/mysql", "app/"):
        with pytest.raises(NotFound, match=f"No such container: {missing}"):
            bench.containers.get(missing)


async def test_a_link_to_a_stopped_container_prevents_a_start_and_one_to_a_removed_one_does_not(bench: Bench) -> None:
    await bench.create("db")
    await bench.create("app", host={"links": ["db:mysql"]})
    with pytest.raises(Conflict, match="Cannot link to a non running container: /db AS /app/mysql"):
        await bench.containers.start("app")
    await bench.containers.remove("db")
    await bench.containers.start("app")
    assert bench.containers.get("app").running


async def test_the_owner_of_a_network_need_not_exist_before_the_start(bench: Bench) -> None:
    await bench.create("sidecar", host={"network_mode": "container:app"})
    with pytest.raises(NotFound, match="joining network namespace of container: No such container: app"):
        await bench.containers.start("sidecar")
    await bench.run("app", hostname="shared")
    await bench.containers.start("sidecar")
    record = bench.containers.get("sidecar").record
    assert record.host_config.network_mode == f"container:{bench.containers.get('app').id}"
    assert record.config.hostname == "shared"


async def test_containers_that_join_each_others_network_do_not_start(bench: Bench) -> None:
    await bench.create("one", host={"network_mode": "container:two"})
    await bench.create("two", host={"network_mode": "container:one"})
    await bench.create("linking", host={"links": ["one:one"]})
    for name in ("one", "two", "linking"):
        with pytest.raises(Conflict, match="non running container"):
            await bench.containers.start(name)


async def test_a_command_has_the_variables_of_links_that_lead_somewhere(bench: Bench) -> None:
    await bench.run("db", env=["A=1"])
    await bench.run("app", host={"links": ["db:mysql"]})

    async def environment() -> set[str]:
        made = await bench.containers.execs.create("app", ExecBody(cmd=["env"]))
        await bench.containers.execs.start(made.id, detach=True, tty=False)
        return set(bench.runtime.execs[-1]["env"])

    assert {"MYSQL_NAME=/app/mysql", "MYSQL_ENV_A=1"} <= await environment()
    await bench.containers.stop("db", 1)
    assert not any(text.startswith("MYSQL") for text in await environment())


async def test_connecting_a_stopped_container_twice_changes_nothing(bench: Bench) -> None:
    await bench.create("web")
    await bench.containers.connect_network("web", "other", EndpointSettings(aliases=["first"]))
    await bench.containers.connect_network("web", "other", EndpointSettings(aliases=["second"]))
    networks = (await bench.containers.inspect("web")).network_settings.networks
    assert set(networks) == {"bridge", "other"}
    assert "first" in (networks["other"].aliases or [])
    await bench.containers.disconnect_network("web", "other")
    with pytest.raises(NotFound):
        await bench.containers.disconnect_network("web", "other")


async def test_the_hosts_network_and_none_are_never_joined_later(bench: Bench) -> None:
    await bench.create("web")
    with pytest.raises(InvalidArgument, match="must be created in host network mode"):
        await bench.containers.connect_network("web", "host", None)
    with pytest.raises(InvalidArgument, match=r"private \(none\) mode"):
        await bench.containers.connect_network("web", "none", None)
    await bench.containers.disconnect_network("web", "bridge")
    with pytest.raises(InvalidArgument, match="must be created in host network mode"):
        await bench.containers.connect_network("web", "host", None)
    await bench.containers.connect_network("web", "none", None)
    with pytest.raises(InvalidArgument, match=r"private \(none\) mode"):
        await bench.containers.connect_network("web", "other", None)


@pytest.mark.parametrize("mode", ["host", "container:owner"])
async def test_a_container_in_the_network_of_another_joins_no_further_network(bench: Bench, mode: str) -> None:
    await bench.run("owner")
    await bench.run("web", host={"network_mode": mode})
    with pytest.raises(InvalidArgument, match="cannot be connected to any other network"):
        await bench.containers.connect_network("web", "other", None)


async def test_the_end_is_reported_when_networks_and_volumes_are_free(
    bench: Bench, monkeypatch: pytest.MonkeyPatch
) -> None:
    container_id = await bench.create(host={"binds": ["data:/data"]})
    await bench.containers.start(container_id)
    held: list[bool] = []
    publish = bench.events.publish

    def heard(kind: str, action: str, *rest: Any) -> None:
        if action == "die":
            held.append(bool(bench.networks.attached or bench.volumes.mounted))
        publish(kind, action, *rest)

    monkeypatch.setattr(bench.events, "publish", heard)
    waiter = bench.containers.waiter(container_id, "not-running")
    await bench.containers.kill(container_id)
    assert await waiter == 137
    assert held == [False]


async def test_disconnecting_the_last_network_and_reconnecting(bench: Bench) -> None:
    async def networks() -> set[str]:
        return set((await bench.containers.inspect("web")).network_settings.networks)

    await bench.create("web")
    await bench.containers.disconnect_network("web", "bridge")
    assert await networks() == set()
    with pytest.raises(NotFound):
        await bench.containers.disconnect_network("web", "bridge")
    await bench.containers.connect_network("web", "other", None)
    assert await networks() == {"other"}
    await bench.containers.disconnect_network("web", "other")
    await bench.containers.start("web")
    (request,) = bench.networks.attached.values()
    assert request.alone
    assert await networks() == set()
    await bench.containers.stop("web", 0)
    await bench.containers.connect_network("web", "other", None)
    await bench.containers.start("web")
    (request,) = bench.networks.attached.values()
    assert (request.mode, request.alone) == ("other", False)
    assert (await bench.containers.inspect("web")).host_config.network_mode == "default"


async def test_a_domain_name_beside_the_hosts_names_is_reported(bench: Bench) -> None:
    host = HostConfig(uts_mode="host")
    answer = await bench.containers.create("", CreateBody(image="busybox", domainname="example.com", host_config=host))
    assert [warning.partition(":")[0] for warning in answer.warnings] == ["Domainname is discarded"]
