"""When the comparison of two swarms looks, and what it passes over."""

from typing import Any

from tests.differential.compare import Difference
from tests.differential.generator.swarm.__main__ import summary
from tests.differential.generator.swarm.known_differences.divergences import (
    Snapshot,
    apart,
    changed_services,
    diverged_services,
    follows,
)
from tests.differential.generator.swarm.known_differences.values import meant
from tests.differential.generator.swarm.poller import Poller
from tests.differential.generator.swarm.settling import lingering, restless
from tests.differential.generator.swarm.snapshot import named, places

SERVICE = {"ID": "s1", "Spec": {"Name": "gen1-w0"}}


def _task(state: str, wanted: str) -> dict[str, Any]:
    spec = {"ContainerSpec": {"Args": ["sleep", "1000"]}}
    return {"ID": "t1", "ServiceID": "s1", "Status": {"State": state}, "DesiredState": wanted, "Spec": spec}


def test_a_swarm_is_not_settled_until_a_failed_task_is_handled() -> None:
    assert restless([SERVICE], [_task("failed", "running")])
    assert not restless([SERVICE], [_task("failed", "shutdown")])


def test_a_terminal_alone_keeps_no_program_running() -> None:
    task = _task("running", "running")
    task["Spec"]["ContainerSpec"] = {"TTY": True, "Args": ["sh", "-c", "exit 3"]}
    assert restless([SERVICE], [task])


def test_a_swarm_is_not_settled_while_a_health_check_will_stop_a_container() -> None:
    task = _task("running", "running")
    task["Spec"]["ContainerSpec"]["Healthcheck"] = {"Test": ["CMD-SHELL", "exit 1"], "Interval": 10**9}
    assert restless([SERVICE], [task])
    task["Spec"]["ContainerSpec"]["Healthcheck"]["Interval"] = 100 * 10**9
    assert not restless([SERVICE], [task]), "no sequence takes so long"


def test_a_container_lingers_while_it_runs_without_its_task() -> None:
    labels = {"com.docker.swarm.service.id": "s1", "com.docker.swarm.task.id": "t1"}
    running = [{"Labels": labels, "State": "running"}]
    assert lingering([SERVICE], [], running)
    assert not lingering([SERVICE], [_task("running", "running")], running)
    assert lingering([], [], running), "its service has gone, and `docker ps` still shows it"
    exited = [{"Labels": labels, "State": "exited"}]
    assert not lingering([SERVICE], [_task("shutdown", "shutdown")], exited)
    assert lingering([], [], exited), "`docker ps -a` still shows it"


def test_readers_get_their_own_rows_of_one_list() -> None:
    asked: list[str] = []
    lists = {"/services": [SERVICE, {"ID": "s2", "Spec": {"Name": "gen2-w0"}}], "/tasks": [_task("running", "running")]}

    def get(path: str) -> Any:
        asked.append(path)
        return lists[path]

    board = Poller(get)
    assert board.read("gen1") == ([SERVICE], lists["/tasks"])
    assert board.read("gen2") == ([lists["/services"][1]], [])
    assert asked == ["/services", "/tasks"] * 2, "each question has an answer that is not older than the question"


def test_a_slot_counts_as_restarting_only_if_all_its_tasks_failed() -> None:
    failed = "{'Err': 'no such group', 'Message': 'starting', 'State': 'failed', 'ports': {}, 'wanted': 'shutdown'}"
    runs = "{'Err': None, 'Message': 'started', 'State': 'running', 'ports': {}, 'wanted': 'running'}"
    place = "end.json/tasks/gen1-w0.1"
    longer, scale = Difference(place, f"[{failed}, {failed}, {failed}]", f"[{failed}, {failed}]"), "service scale $N-w0"
    assert meant(longer, scale)
    assert not meant(longer)
    assert not meant(Difference(place, f"[{failed}, {failed}]", f"[{failed}, {runs}]"), scale)
    assert not meant(Difference(place, f"[{failed}, {runs}]", f"[{failed}]"), scale)


def test_start_first_alone_leaves_an_old_task_where_dockerd_has_none() -> None:
    found = Difference("end.json/tasks/gen1-w0.1/0/State", "'running'", "'shutdown'")
    assert meant(found, "docker service update --update-order start-first $N-w0")
    assert not meant(found, "docker service update --force $N-w0")


def test_a_new_constraint_alone_makes_dockerd_stop_tasks_that_shoal_keeps() -> None:
    found = Difference("end.json/tasks/gen1-w0.1/0/Err", "None", "'assigned node no longer meets constraints'")
    assert meant(found, "docker service create --name $N-w0\ndocker service update --constraint-add a==b $N-w0")
    assert not meant(found, "docker service create --constraint a==b --name $N-w0\ndocker node update --label-rm a m1")


def test_it_makes_no_difference_which_task_has_the_lower_address() -> None:
    looks = '{"dns": "10.0.1.3 10.0.1.4 10.0.1.9", "routes": "10.0.1.1"}'
    first, second = {"10.0.1.3": "<w.1>", "10.0.1.4": "<w.2>"}, {"10.0.1.3": "<w.2>", "10.0.1.4": "<w.1>"}
    assert named(looks, first) == named(looks, second) == '{"dns": "<overlay> <w.1> <w.2>", "routes": "<overlay>"}'


def test_it_makes_no_difference_which_slot_of_a_service_runs() -> None:
    def seen(*states: tuple[int, str]) -> list[str]:
        tasks = [_task(state, "running") | {"ID": f"{state}{slot}", "Slot": slot} for slot, state in states]
        return sorted(f"{place} {task[:-1]}" for task, place in places(tasks, {"s1": "web"}).items())

    assert (
        seen((1, "pending"), (2, "running"))
        == seen((3, "running"), (1, "pending"))
        == ["web.1 running", "web.2 pending"]
    )
    assert places([_task("running", "running")], {"s1": "web"}) == {"t1": "web.global"}


def test_an_endless_rollback_is_accepted_only_for_global_services_of_dockerd() -> None:
    place = "end.json/services/gen1-w0/update/State"
    found = Difference(place, "'rollback_completed'", "'rollback_started'")
    assert meant(found, "docker service create --mode global --name $N-w0\ndocker service rollback $N-w0")
    assert not meant(found, "docker service create --name $N-w0\ndocker service rollback $N-w0")
    backwards = Difference(place, found.dockerd, found.shoald)
    assert not meant(backwards, "docker service create --mode global --name $N-w0\ndocker service rollback $N-w0")


def test_the_summary_names_the_longest_range_without_a_difference() -> None:
    played = {3: True, 1: True, 2: False, 4: True, 6: True, 7: False}
    assert summary(played) == ("6 sequences, 2 with differences [2, 7], the longest range without has 2: 3 to 4")
    assert summary({}) == "0 sequences, 0 with differences [], the longest range without has 0"


def _swarm(state: str, slots: int, spec: dict[str, Any], previous: dict[str, Any] | None = None) -> Snapshot:
    service = {"ID": "s1", "Spec": spec, "PreviousSpec": previous, "UpdateStatus": {"State": state}}
    return [service], [_task("running", "running") | {"ID": f"{state}{slot}", "Slot": slot} for slot in range(slots)]


def test_a_failure_that_dockerd_notices_later_excuses_the_tasks_of_its_service_alone() -> None:
    old, new = {"Name": "gen1-w1"}, {"Name": "gen1-w1", "Labels": {}}
    before = _swarm("", 3, old)
    ((name, entry),) = diverged_services((before, _swarm("paused", 1, new)), (before, _swarm("paused", 2, new)))
    for place, excused in (
        ("tasks/gen1-w1.2", True),
        ("sees/gen1-w0.1/dns/tasks.gen1-w1", True),
        ("tasks/gen1-w10.2", False),
        ("services/gen1-w1/Spec/Labels", False),
    ):
        assert follows(Difference(f"end.json/{place}", "1", "2"), name, entry) is excused
    assert not follows(Difference("service update.err", "1", "2"), name, entry)
    assert not list(diverged_services((before, _swarm("paused", 2, new)), (before, _swarm("paused", 1, new))))
    assert not list(diverged_services((before, _swarm("completed", 1, new)), (before, _swarm("paused", 2, new))))


def test_resending_a_spec_lets_the_swarms_diverge_only_during_an_update() -> None:
    old, new = {"Name": "gen1-w1"}, {"Name": "gen1-w1", "Labels": {}}
    for state, partings in (("updating", 1), ("completed", 0)):
        before = _swarm(state, 1, new, old)
        assert len(list(diverged_services((before, before), (before, _swarm("", 1, new, new))))) == partings


def test_a_service_diverges_only_if_its_tasks_differ_for_a_listed_reason() -> None:
    state, words = (Difference(f"end.json/tasks/gen1-w1.1/0/{field}", "1", "2") for field in ("State", "Err"))
    assert apart("gen1-w1", [state, words], lambda _: True)
    assert not apart("gen1-w1", [state, words], lambda each: each is state)
    assert not apart("gen1-w1", [words], lambda _: True)
    assert not apart("gen1-w0", [state], lambda _: True)


def test_a_command_moves_the_services_that_get_tasks_or_another_spec() -> None:
    old, new = {"Name": "gen1-w1"}, {"Name": "gen1-w1", "Labels": {}}
    before = _swarm("", 1, old)
    assert not changed_services((before, before), (before, before))
    assert changed_services((before, before), (before, _swarm("", 2, old))) == {"gen1-w1"}
    assert changed_services((before, _swarm("", 1, new)), (before, before)) == {"gen1-w1"}


def _started_first(old: str, new: str, order: str) -> Snapshot:
    """`old` is the desired state of the old task, `new` the state of the new task, if there is one."""
    service = {"ID": "s1", "Spec": {"Name": "gen1-w1", "UpdateConfig": {"Order": order}}}
    return [service], [_task("running", old), *([_task(new, "shutdown") | {"ID": "t2"}] if new else [])]


def test_an_old_task_may_stay_only_with_start_first_and_beside_a_failure() -> None:
    for order, new, partings in (("start-first", "failed", 1), ("stop-first", "failed", 0), ("start-first", "", 0)):
        before = _started_first("running", "", order)
        ours, theirs = (_started_first(old, new, order) for old in ("running", "shutdown"))
        assert len(list(diverged_services((before, ours), (before, theirs)))) == partings
        assert not list(diverged_services((before, theirs), (before, ours)))


def test_only_ports_of_the_mesh_may_change_without_new_tasks() -> None:
    before = _swarm("", 1, {"Name": "gen1-w1"})
    for mode, partings in (("ingress", 1), ("host", 0)):
        spec = {"Name": "gen1-w1", "EndpointSpec": {"Ports": [{"PublishMode": mode}]}}
        assert (
            len(list(diverged_services((before, _swarm("", 1, spec)), (before, _swarm("completed", 1, spec)))))
            == partings
        )
