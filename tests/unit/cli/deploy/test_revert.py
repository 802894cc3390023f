"""Which revision a rollback chooses, and what it deploys."""

from typing import Any

import msgspec
import pytest
from msgspec.structs import replace

from api.errors import NotFound
from api.types.labels import ANONYMOUS_LABEL
from api.types.stacks import Result, RevisionView, StackHistory
from api.types.swarm import IMAGE_ID_LABEL, PinnedImage, ServiceSpec
from api.types.volumelocations import LOCATION_LABEL
from cli.swarm.deploy.model import IMAGE_ID
from cli.swarm.deploy.plan import passwords, safeguards
from cli.swarm.deploy.plan.revert import (
    Present,
    Revert,
    scaled_since,
    stopped_by_hand,
    target_of,
    updated_by_hand,
)

JOB = {"Mode": {"ReplicatedJob": {}}}
DATA = {"Type": "volume", "Source": "data", "Target": "/data"}


def spec(name: str, image: str = "old", task: Any = None, mounts: Any = (), **keys: Any) -> ServiceSpec:
    template = {"ContainerSpec": {"Image": image, "Mounts": list(mounts)}, **(task or {})}
    return msgspec.convert({"Name": f"s_{name}", "TaskTemplate": template, **keys}, ServiceSpec)


def revert(earlier: list[ServiceSpec], now: list[ServiceSpec], **facts: Any) -> Revert:
    return Revert("s", earlier, Present(specs={service_spec.name: service_spec for service_spec in now}, **facts))


def deployed(found: Revert) -> list[str]:
    return [service.spec.name for service in found.stack.services]


@pytest.mark.parametrize(
    ("history", "expected"),
    [
        ("found succeeded", 1),
        ("succeeded succeeded failed interrupted", 2),
        ("succeeded failed submitted", 1),
        ("succeeded succeeded succeeded succeeded:2", 1),
        ("succeeded succeeded succeeded:1 succeeded", 3),
    ],
)
def test_the_default_is_the_good_revision_before_the_present_one(history: str, expected: int) -> None:
    revisions = [
        RevisionView(
            number=number,
            time="",
            result=Result(result),
            rollback_to=int(target or 0),
            services=[spec("web", f"release-{target or number}")],
        )
        for number, (result, _, target) in enumerate((word.partition(":") for word in history.split()), 1)
    ]
    assert target_of("s", revisions, None).number == expected
    with pytest.raises(NotFound, match="no revision 9"):
        target_of("s", revisions, 9)
    with pytest.raises(NotFound, match="no earlier revision"):
        target_of("s", revisions[:1], None)


def test_the_default_skips_revisions_that_a_rollback_could_not_change() -> None:
    runs = [spec("web", "old"), spec("web", "new"), spec("web", "new", task={"ForceUpdate": 1})]
    revisions = [
        RevisionView(number=number, time="", result=Result.SUCCEEDED, services=[service])
        for number, service in enumerate(runs, 1)
    ]
    assert target_of("s", revisions, None).number == 1
    failed = RevisionView(number=4, time="", result=Result.FAILED, services=runs[-1:])
    assert target_of("s", [*revisions, failed], None).number == 3


@pytest.mark.parametrize(
    ("commits", "manager", "expected"),
    [("a b b", "m2", 1), ("a b b", "m1", 2), ("a b c", "m2", 2), ("a b+ b+", "m2", 2)],
)
def test_the_default_skips_the_commit_that_another_manager_has_built_again(commits, manager, expected) -> None:
    revisions = []
    for number, (commit, node_id) in enumerate(zip(commits.split(), ["m1", "m1", manager], strict=True), 1):
        web, pin = spec("web", "web"), PinnedImage(id=f"sha256:{number}", node_id=node_id)
        container = replace(web.task_template.container_spec, labels={IMAGE_ID_LABEL: pin.id})
        web = replace(web, task_template=replace(web.task_template, container_spec=container, pinned_image=pin))
        revisions.append(RevisionView(number=number, time="", commit=commit, result=Result.SUCCEEDED, services=[web]))
    assert target_of("s", revisions, None).number == expected


@pytest.mark.parametrize(("labels", "expected"), [({"shoal.scale": "2-9 cpu=60%"}, 1), ({}, 2)])
def test_the_default_skips_a_revision_that_only_the_autoscaler_has_changed(labels, expected) -> None:
    revisions = []
    for number, (image, replicas) in enumerate([("old", 2), ("new", 2), ("new", 5)], 1):
        web = spec("web", image, Labels=labels, Mode={"Replicated": {"Replicas": replicas}})
        revisions.append(RevisionView(number=number, time="", result=Result.SUCCEEDED, services=[web]))
    assert target_of("s", revisions, None).number == expected


def test_only_changed_services_are_deployed_in_order_with_their_image() -> None:
    web = spec("web", task={"PinnedImage": {"ID": "sha256:1"}}, Labels={"shoal.after": "api,db"})
    found = revert([web, spec("api"), spec("db")], [spec("web", "new"), spec("api", "new"), spec("db")])
    assert deployed(found) == ["s_api", "s_web"]
    service = found.stack.services[1]
    assert (service.build, service.spec.task_template.container_spec.labels) == (True, {IMAGE_ID: "sha256:1"})


def test_the_order_holds_across_a_job_that_does_not_run() -> None:
    job = spec("migrate", Labels={"shoal.after": "db"}, **JOB)
    earlier = [spec("web", Labels={"shoal.after": "migrate:completed"}), job, spec("db")]
    found = revert(earlier, [spec("web", "new"), job, spec("db", "new")])
    assert [(service.spec.name, service.after) for service in found.stack.services] == [
        ("s_db", []),
        ("s_web", ["s_db"]),
    ]


def test_no_migration_runs_again_and_nothing_waits_for_a_failed_one() -> None:
    once, web = {"RestartPolicy": {"Condition": "none"}}, spec("web", Labels={"shoal.after": "migrate:completed"})
    earlier = [spec("migrate", **JOB), spec("gone", **JOB), spec("seed", task=once), spec("server", task=once), web]
    now = [spec("migrate", "new", **JOB), spec("seed", "new", once), spec("server", "new", once), web]
    found = revert(earlier, now, running={"s_server"}, completed={"s_migrate"})
    assert (deployed(found), len(found.notes)) == (["s_server"], 3)
    assert [(service.spec.name, service.spec.labels) for service in revert(earlier, now).stack.services] == [
        ("s_web", {})
    ]


def test_a_service_keeps_its_node_and_its_volumes() -> None:
    kept = {
        "Type": "volume",
        "Source": "s_db_var",
        "Target": "/var",
        "VolumeOptions": {"Labels": {ANONYMOUS_LABEL: "/var"}},
    }
    old, new = ({"Placement": {"Constraints": ["node.role==worker", f"node.id=={node}"]}} for node in "ab")
    now = spec("db", "new", new, [DATA, kept], Labels={"shoal.volumes": "stay"})
    (service,) = revert([spec("db", "old", old, [DATA, {"Type": "volume", "Target": "/var"}])], [now]).stack.services
    assert service.spec == spec("db", "old", new, [DATA, kept], Labels={"shoal.volumes": "stay"})


def test_added_services_are_removed_last_unless_they_conflict_or_migrate() -> None:
    port = {"Ports": [{"TargetPort": 80, "PublishedPort": 80}]}
    now = [spec("renamed", EndpointSpec=port), spec("cache"), spec("migrate", **JOB)]
    found = revert([spec("db", EndpointSpec=port)], now, running={"s_migrate"})
    assert (deployed(found), found.removed_first, found.removed_last) == (["s_db"], ["s_renamed"], ["s_cache"])


def test_a_replica_count_that_a_user_has_set_since_is_kept() -> None:
    earlier, now = ([spec("web", Mode={"Replicated": {"Replicas": count}})] for count in (2, 9))
    assert deployed(revert(earlier, now)) == ["s_web"]
    assert deployed(revert(earlier, now, scaled={"s_web"})) == []


@pytest.mark.parametrize("name", ["db", "renamed"])
def test_an_earlier_constraint_does_not_return_once_the_data_has_a_location(name: str) -> None:
    labels = {"shoal.volumes": "move"}
    earlier = spec("db", task={"Placement": {"Constraints": ["node.id==a"]}}, mounts=[DATA], Labels=labels)
    now = spec(name, "new", mounts=[DATA], Labels=labels | {LOCATION_LABEL: "data"})
    (service,) = revert([earlier], [now]).stack.services
    assert (service.spec.task_template.placement.constraints, service.spec.labels) == ([], now.labels)


def protected(name: str, image: str, secret: str, route: str = "") -> ServiceSpec:
    return spec(name, image, Labels={f"shoal.http.{route}basic-auth": f"secret:{secret}"})


@pytest.mark.parametrize("now", [protected("web", "new", "u-2"), protected("renamed", "new", "u-2", "route.a.")])
def test_a_revoked_password_does_not_return(now: ServiceSpec) -> None:
    specs, (note,) = passwords.with_present_files([protected("web", "old", "u-1")], [now], {"u-1": "u", "u-2": "u"})
    assert specs == [protected("web", "old", "u-2")]
    assert "keeps the present passwords of u" in note


@pytest.mark.parametrize("sources", [{}, {"u-1": "staff", "u-2": "guests"}])
def test_another_password_file_returns_with_a_warning(sources: dict[str, str]) -> None:
    earlier, now = [protected("web", "old", "u-1")], [protected("web", "new", "u-2")]
    assert passwords.with_present_files(earlier, now, sources) == (earlier, [])
    (note,) = revert(earlier, now).notes
    assert "revoked since that version are valid" in note


def test_a_revoked_password_does_not_return_to_a_route_that_is_open_now() -> None:
    first, second = protected("web", "old", "u-1"), protected("web", "old", "u-2")
    specs, _ = passwords.with_present_files(
        [first], [spec("web")], {"u-1": "u", "u-2": "u"}, [spec("web"), second, first]
    )
    assert specs == [second]


@pytest.mark.parametrize("name", ["web", "renamed"])
def test_a_rollback_says_that_it_drops_a_protection_unless_it_keeps_it(name: str) -> None:
    route = {"shoal.http.host": "shop.test", "shoal.http.port": "80"}
    earlier, now = spec("web", Labels=route), spec(name, "new", Labels=route | {"shoal.http.allow": "10.0.0.0/8"})
    (note,) = revert([earlier], [now]).notes
    assert "shop.test loses its present allow access rule" in note
    (restored,) = safeguards.with_present_safeguards([earlier], {now.name: now})
    assert (restored.labels, restored.task_template) == (now.labels, earlier.task_template)
    assert revert([restored], [now]).notes == []


def test_scaling_with_the_docker_cli_is_no_manual_update() -> None:
    history = history_with(("succeeded", spec("web", "old")), ("succeeded", spec("web", "new")))
    history.present = [spec("web", "new:latest", task={"Resources": {}, "Placement": {}})]
    assert updated_by_hand("s", history, history.revisions[0]) == []


def history_with(*revisions: tuple[str, ServiceSpec]) -> StackHistory:
    views = [
        RevisionView(number=number, time="", result=Result(result), services=[service])
        for number, (result, service) in enumerate(revisions, 1)
    ]
    return StackHistory(revisions=views, present=views[-1].services)


@pytest.mark.parametrize(
    ("counts", "expected"),
    [
        ("succeeded:1 found:5 succeeded:5", {"s_web"}),
        ("succeeded:1 found:5 failed:3 succeeded:5", {"s_web"}),
        ("succeeded:1 found:5 succeeded:3", set()),
        ("succeeded:1 succeeded:5 found:5", set()),
    ],
)
def test_a_replica_count_belongs_to_the_command_that_changed_it_last(counts: str, expected: set[str]) -> None:
    pairs = [word.split(":") for word in counts.split()]
    history = history_with(*((result, spec("web", Mode={"Replicated": {"Replicas": int(n)}})) for result, n in pairs))
    assert scaled_since(history, history.revisions[0]) == expected


@pytest.mark.parametrize(
    ("counts", "expected"),
    [
        ("succeeded:1 found:0", {"s_web"}),
        ("succeeded:1 found:0 succeeded:0", {"s_web"}),
        ("succeeded:1 succeeded:0 found:0", set()),
        ("found:0 succeeded:1 succeeded:0", set()),
    ],
)
def test_zero_replicas_count_as_maintenance_unless_a_deployment_set_them(counts: str, expected: set[str]) -> None:
    pairs = [word.split(":") for word in counts.split()]
    history = history_with(*((result, spec("web", Mode={"Replicated": {"Replicas": int(n)}})) for result, n in pairs))
    assert stopped_by_hand(history, history.revisions[-1]) == expected


def test_a_service_that_was_stopped_for_another_one_on_its_data_stays_stopped() -> None:
    def on_data(name: str, count: int) -> ServiceSpec:
        return spec(name, "1", {}, [DATA], Mode={"Replicated": {"Replicas": count}})

    def counts_after_rollback(earlier, now, deployed=()):
        present = Present(
            specs={f"s_{name}": on_data(name, count) for name, count in now.items()}, scaled={"s_a"}, deployed=deployed
        )
        revert = Revert("s", [on_data(name, count) for name, count in earlier.items()], present)
        return {service.spec.name: service.spec.mode.replicated.replicas for service in revert.stack.services}

    assert counts_after_rollback({"a": 0, "b": 1}, {"a": 1, "b": 0}) == {"s_a": 0, "s_b": 1}
    assert counts_after_rollback({"a": 0, "b": 1}, {"b": 1}) == {"s_a": 0}
    # They run side by side now, so the count stays.
    assert counts_after_rollback({"a": 0, "b": 1}, {"a": 1, "b": 1}) == {}
    # Another service on the data may only dump it. A deployment that has run both shows that they may share it.
    together = [[on_data("a", 1), on_data("b", 1)]]
    assert counts_after_rollback({"a": 0, "b": 1}, {"renamed": 2, "b": 1}) == {"s_a": 0}
    assert counts_after_rollback({"a": 0, "b": 1}, {"renamed": 2, "b": 1}, together) == {"s_a": 2}


def test_a_rollback_past_a_manual_update_says_so() -> None:
    history = history_with(("succeeded", spec("web", "1")), ("succeeded", spec("web", "2")))
    history.present = [spec("web", "2", {"ForceUpdate": 1})]
    assert updated_by_hand("s", history, history.revisions[0]) == []
    history.present = [spec("web", "by-hand")]
    (note,) = updated_by_hand("s", history, history.revisions[0])
    assert note.endswith("run shoal rollback s 2")


def test_a_rollback_names_an_unchanged_service_that_is_down() -> None:
    found = revert([spec("db"), spec("web")], [spec("db"), spec("web", "new")], down={"s_db", "s_web"})
    assert found.notes == ["s_db: has no running task, and the rollback does not change it"]


def test_the_labels_of_the_first_deployment_after_an_upgrade_are_no_release():
    labels = {"com.docker.stack.deployed-by": "shoal"}
    releases = [spec("web", "first"), spec("web", "second"), spec("web", "second", Labels=labels)]
    revisions = [
        RevisionView(number=number, time="", result=Result.SUCCEEDED, services=[service])
        for number, service in enumerate(releases, start=1)
    ]
    assert target_of("s", revisions, None).number == 1
    (service,) = revert(releases[:1], releases[2:]).stack.services
    assert service.spec.labels == labels
